// The newest dead letters of a queue, and the form that sends them back.

import { act } from "./acts.js";
import { getCalmly, post } from "./api.js";
import { h, show } from "./dom.js";
import { count, moment, plural } from "./format.js";
import { badge, card, detail, empty, figure, link, named, offered, PAGE_ROWS, table } from "./parts.js";

const LETTERS_MAX = 1_000;

const place = (row) => ({ topic: row.letter_topic, partition: row.letter_partition, offset: row.letter_offset });
const total = (rows) => rows.reduce((sum, row) => sum + row.jobs, 0);

const COLUMNS = [
  ["Job", (row) => link(`${named(row)} at ${row.offset}`, "record", place(row)), "name"],
  ["Died", (row) => moment(row.timestamp_ms), "muted.wide"],
  detail("Attempts", "delivery_count"),
  ["Last reason", why, "name"],
  ["State", ({ redriven }) => (redriven === null ? "–" : redriven ? badge("redriven") : badge("dead", "warn"))],
];
const PREVIEW = [["To topic", "topic", "name"], figure("Jobs", "jobs")];

function why({ exception, reason, message, delivery_count, reason_delivery_count: attempt }) {
  if (!exception && !reason) return h("span.muted", message);
  const text = [exception, reason].filter(Boolean).join(": ");
  return attempt === delivery_count ? text : `${text} (attempt ${count(attempt)})`;
}

export function lettersPage({ parameters: { name } }) {
  const tools = h("div.row");
  async function draw() {
    const { topic, rows, may } = await getCalmly("queue/letters", { name, limit: PAGE_ROWS });
    show(tools, offered(may, ["redrive", "Redrive", () => redrive(name)]));
    const letters = table(rows, (row) => `${row.letter_partition} ${row.letter_offset}`, COLUMNS);
    const none = empty("The newest records of the topic have no dead letter of this queue.");
    return card("Newest", rows.length ? letters : none, link(`Search ${topic}`, "records", { topic }));
  }
  return { title: "Dead letters", trail: [["Queues", "queues"], [name, "queue", { name }]], tools, draw };
}

function redrive(name) {
  const ask = (values, more) => post("queue/redrive", { name, ...values, to: values.to || null, ...more });
  async function preview(values) {
    const { rows, empty: gone, warnings = [] } = await ask(values, { dry_run: true });
    if (gone) rows.push({ topic: "none: no copy, and the original is gone", jobs: gone });
    if (!rows.length) throw new Error("this queue has no new dead letters");
    rows.push(...warnings.map((warning) => ({ topic: `Warning: ${warning}`, jobs: null })));
    return { rows, columns: PREVIEW };
  }
  act({
    title: `Redrive the dead letters of ${name}`,
    intro: "Each job that was not redriven yet is sent as a new record. The letters stay.",
    fields: [
      { name: "limit", label: "At most", type: "number", min: 1, max: LETTERS_MAX, value: LETTERS_MAX, half: true },
      { name: "to", label: "To topic", placeholder: "each job's own", half: true },
      { name: "force", label: "Force: also if other groups read the topic, or it is compacted", type: "checkbox" },
    ],
    preview,
    verb: "Send the jobs",
    command: (logeion, { limit = LETTERS_MAX, to, force }) =>
      logeion("queue redrive", [name], { "-n": limit, "--to": to || false, "--force": force }),
    send: async (values, shown) => `Sent ${plural(total((await ask(values, { limit: total(shown) })).rows), "job")}.`,
  });
}
