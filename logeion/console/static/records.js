// The browser of records: the newest ones (also live), or those from an offset or a time on.

import { get } from "./api.js";
import { attempt, openDialog } from "./dialogs.js";
import { h } from "./dom.js";
import { bytes, count, moment, plural, sentence } from "./format.js";
import { badge, button, card, choice, empty, link, notice, table } from "./parts.js";

const STARTS = { newest: "Newest", live: "Newest, live", oldest: "Oldest", offset: "Offset", time: "Time" };
// A browser needs long to lay out more text than this.
const TEXT_AT_ONCE = 100_000;

export function recordsPage(visit) {
  const { topic } = visit.parameters;
  let last;

  async function draw() {
    const query = queryOf(visit.parameters);
    const live = visit.parameters.from === "live";
    const search = (last ??= {});
    // Only a live view asks again, for the records since its last answer.
    if (!search.found) search.found = await get("records", query);
    else if (live) search.found = await withNews(search.found, query);
    return results(search.found, topic, live, (cursor) => searchFor({ cursor }));
  }
  function searchFor(parameters) {
    last = undefined;
    visit.change(parameters);
  }
  const trail = [["Topics", "topics"], [topic, "topic", { name: topic }]];
  return { title: "Records", trail, tools: form(visit.parameters, searchFor), draw };
}

function queryOf({ topic, partition, from = "newest", offset, time, contains, limit, cursor }) {
  const order = from === "newest" || from === "live" ? "newest" : "oldest";
  const time_ms = from === "time" && time ? new Date(time).getTime() : "";
  const start = { order, time_ms, offset: from === "offset" ? offset : "" };
  return { topic, partition, ...start, contains, limit: limit || 50, cursor };
}

async function withNews(found, query) {
  const news = await get("records", { ...query, since: found.ends });
  const records = [...news.records, ...found.records].slice(0, query.limit);
  return { ...news, records, searched: found.searched + news.searched, skipped: found.skipped || news.more };
}

function form(parameters, searchFor) {
  const field = (label, name, attributes, style = "") =>
    h(`label.${style}`, label, h("input", { name, ...attributes, value: parameters[name] }));
  const offset = field("Offset", "offset", { type: "number", min: 0, placeholder: "0" });
  const time = field("Local time", "time", { type: "datetime-local", step: 1 });
  const from = choice({ name: "from", onchange: () => from.form.requestSubmit() }, STARTS, parameters.from);
  function showFields() {
    offset.hidden = from.value !== "offset";
    time.hidden = from.value !== "time";
  }
  function onsubmit(event) {
    event.preventDefault();
    showFields();
    searchFor({ ...Object.fromEntries(new FormData(event.target)), cursor: "" });
  }
  showFields();
  return h("form.card.controls", { onsubmit },
    h("label", "From", from),
    offset,
    time,
    field("Partition", "partition", { type: "number", min: 0, placeholder: "all", class: "narrow" }),
    field("Limit", "limit", { type: "number", min: 1, max: 500, placeholder: "50", class: "narrow" }),
    field("Contains", "contains", { type: "search", placeholder: "key, value or header" }, "grow"),
    h("button.primary", "Search"),
  );
}

function results(found, topic, live, goOn) {
  const open = ({ partition, offset }) => attempt(async () => {
    openRecord(topic, await get("record", { topic, partition, offset }));
  });
  const rows = table(found.records, (record) => `${record.partition} ${record.offset}`, [
    ["Partition", (record) => record.partition, "number.wide"],
    ["Offset", (record) => button(String(record.offset), () => open(record), "link"), "number"],
    ["Time", (record) => moment(record.timestamp), "wide.muted"],
    ["Key", (record) => !record.note && preview(record.key), "key"],
    ["Value", valueCell, "value"],
    ["Size", (record) => record.value && bytes(record.value.size), "number.wide.muted"],
  ]);
  const none = found.more && !live ? "No match so far. The search has stopped at its limit." : "No records.";
  const footer = h("div.pager",
    h("span", `${plural(found.records.length, "record")} shown, ${count(found.searched)} searched`),
    live ? badge("live", "good") : found.more && button("Continue", () => goOn(found.cursor)),
  );
  return [
    found.problems.slice(0, 5).map((problem) => notice("warn", sentence(problem))),
    found.skipped && notice("plain", "Records arrive faster than the live view reads them, so it skips some."),
    card("", [found.records.length ? rows : empty(none), footer]),
  ];
}

function valueCell({ note, transaction, value }) {
  if (note) return h("span.muted", note);
  return [transaction && badge(transaction, transaction === "aborted" ? "warn" : "plain"), preview(value)];
}

function preview(part) {
  if (!part) return h("span.muted", "null");
  const kind = part.problem ? badge("not decoded", "warn") : part.subject && badge(`v${part.version}`);
  return [kind || (part.hex && badge("hex")), h("code", part.text, part.cut && "…")];
}

function openRecord(topic, record) {
  const headers = record.headers.map(([name, value]) => `${name}: ${value?.text ?? "null"}${value?.cut ? "…" : ""}`);
  if (record.more_headers) headers.push(`and ${plural(record.more_headers, "more header")}`);
  openDialog(`${topic}-${record.partition} at offset ${record.offset}`,
    h("p.muted", moment(record.timestamp)),
    record.note || [whole("Key", record.key), whole("Value", record.value)],
    headers.length > 0 && [h("h3", "Headers"), h("pre", headers.join("\n"))],
  );
}

function whole(title, part) {
  if (!part) return h("h3", title, h("span.muted", " null"));
  const text = part.text.length < TEXT_AT_ONCE ? indented(part.text) : part.text;
  const block = h("pre", { tabindex: 0 }, text.slice(0, TEXT_AT_ONCE));
  function showAll(event) {
    block.textContent = text;
    event.target.remove();
  }
  const rest = text.length > TEXT_AT_ONCE && button("Show the rest", showAll);
  const about = ` ${bytes(part.size)}${part.hex ? ", as hex" : ""}${part.cut ? ", only its start" : ""}`;
  const place = { name: part.subject, version: part.version };
  const schema = part.subject && [", by ", link(`${part.subject} version ${part.version}`, "subject", place)];
  const problem = part.problem && notice("warn", `Not decoded: ${part.problem}.`);
  return [h("h3", title, h("span.muted", about, schema)), problem, block, rest];
}

/** JSON with indentation, unless parsing changes it, as it does with a 64-bit number. */
function indented(text) {
  try {
    const pretty = JSON.stringify(JSON.parse(text), null, 2);
    return pretty.replace(/\s/g, "") === text.replace(/\s/g, "") ? pretty : text;
  } catch {
    return text;
  }
}
