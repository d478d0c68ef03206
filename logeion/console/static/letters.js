// The newest dead letters of a queue or a group, and the form that sends them back.

import { act } from "./acts.js";
import { getCalmly, post } from "./api.js";
import { h, show } from "./dom.js";
import { count, moment, plural } from "./format.js";
import { badge, card, detail, empty, figure, link, named, offered, PAGE_ROWS, table } from "./parts.js";

const LETTERS_MAX = 1_000;

const place = (row) => ({ topic: row.letter_topic, partition: row.letter_partition, offset: row.letter_offset });
const total = (rows) => rows.reduce((sum, row) => sum + row.jobs, 0);

// The parameter `of` chooses the words, and the page above this one.
const QUEUE = { page: "queue", list: "Queues", noun: "job", Noun: "Job" };
const GROUP = { page: "group", list: "Groups", noun: "record", Noun: "Record" };

const columns = ({ Noun }) => [
  [Noun, (row) => link(`${named(row)} at ${row.offset}`, "record", place(row)), "name"],
  ["Died", (row) => moment(row.timestamp_ms), "muted.wide"],
  detail("Attempts", "delivery_count"),
  ["Last reason", why, "name"],
  ["State", ({ redriven }) => (redriven === null ? "–" : redriven ? badge("redriven") : badge("dead", "warn"))],
];

function why({ exception, reason, message, delivery_count, reason_delivery_count: attempt }) {
  if (!exception && !reason) return h("span.muted", message);
  const text = [exception, reason].filter(Boolean).join(": ");
  return attempt === delivery_count ? text : `${text} (attempt ${count(attempt)})`;
}

export function lettersPage(visit) {
  const { name, of } = visit.parameters;
  const kind = of === "group" ? GROUP : QUEUE;
  const source = () => visit.parameters.source || undefined;
  const label = "The letters' topic";
  const onchange = ({ target }) => visit.change({ source: target.value.trim() });
  const field = h("input", { type: "search", placeholder: label, "aria-label": label, value: source(), onchange });
  const buttons = h("div.row");
  async function draw() {
    const answer = getCalmly("queue/letters", { name, source: source(), limit: PAGE_ROWS });
    const { topic, rows, may } = await answer.catch((error) => {
      show(buttons);
      throw error;
    });
    show(buttons, offered(may, ["redrive", "Redrive", () => redrive(kind, name, source())]));
    const letters = table(rows, (row) => `${row.letter_partition} ${row.letter_offset}`, columns(kind));
    const none = empty(`The newest records of the topic have no dead letter of this ${kind.page}.`);
    return card("Newest", rows.length ? letters : none, link(`Search ${topic}`, "records", { topic }));
  }
  const trail = [[kind.list, `${kind.page}s`], [name, kind.page, { name }]];
  return { title: "Dead letters", trail, tools: h("div.row", field, buttons), draw };
}

function redrive({ page, noun, Noun }, name, source) {
  const ask = (values, more) => post("queue/redrive", { name, source, ...values, to: values.to || null, ...more });
  async function preview(values) {
    const { rows, empty: gone, warnings = [] } = await ask(values, { dry_run: true });
    if (gone) rows.push({ topic: "none: no copy, and the original is gone", jobs: gone });
    if (!rows.length) throw new Error(`this ${page} has no new dead letters`);
    rows.push(...warnings.map((warning) => ({ topic: `Warning: ${warning}`, jobs: null })));
    return { rows, columns: [["To topic", "topic", "name"], figure(`${Noun}s`, "jobs")] };
  }
  act({
    title: `Redrive the dead letters of ${name}`,
    intro: `Each ${noun} that was not redriven yet is sent as a new record. The letters stay.`,
    fields: [
      { name: "limit", label: "At most", type: "number", min: 1, max: LETTERS_MAX, value: LETTERS_MAX, half: true },
      { name: "to", label: "To topic", placeholder: `each ${noun}'s own`, half: true },
      { name: "force", label: "Force: also if other groups read the topic, or it is compacted", type: "checkbox" },
    ],
    preview,
    verb: `Send the ${noun}s`,
    command: (logeion, { limit = LETTERS_MAX, to, force }) =>
      logeion(`${page} redrive`, [name], {
        "--from": source ?? false, "-n": limit, "--to": to || false, "--force": force,
      }),
    async send(values, shown) {
      const { done, rows, empty: gone } = await ask(values, { limit: total(shown) });
      if (!done) throw new Error("nothing is left to send: these letters were redriven or deleted since the preview");
      const skipped = gone ? ` Skipped ${plural(gone, "letter")} whose ${noun} is gone.` : "";
      return `Sent ${plural(total(rows), noun)}.${skipped}`;
    },
  });
}
