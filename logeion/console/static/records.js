// The browser of records: the newest ones (also live), or those from an offset or a time on.

import { get } from "./api.js";
import { h, show } from "./dom.js";
import { bytes, count, moment, plural, sentence } from "./format.js";
import { badge, button, card, choice, empty, notice, offered, table } from "./parts.js";
import { openRecord, transactionBadge } from "./record.js";
import { download, filtersOf, publish } from "./record_acts.js";

const STARTS = { newest: "Newest", live: "Newest, live", oldest: "Oldest", offset: "Offset", time: "Time" };
const TRANSACTIONS = { "": "All", true: "Committed" };
// A search without a match shows its progress this often.
const SEARCH_MS = 1_500;

export function recordsPage(visit) {
  const { topic } = visit.parameters;
  const actions = h("div.row");
  let last;

  async function draw() {
    const query = queryOf(visit.parameters);
    const live = visit.parameters.from === "live";
    const search = (last ??= {});
    // A live view asks for the records since its last answer.
    if (!search.found) search.found = await get("records", query);
    else if (live) search.found = await withNews(search.found, query);
    else await searchOn(search, query);
    const { may, partitions } = search.found;
    show(actions, offered(may,
      ["read", "Download", () => download({ name: topic, partitions }, visit.parameters)],
      ["write", "Publish", () => publish({ name: topic, partitions })],
    ));
    const stop = !live && isSearching(search) && (() => {
      search.stopped = true;
      visit.change({});
    });
    return results(search.found, topic, live, (cursor) => searchFor({ cursor }), stop);
  }
  function searchFor(parameters) {
    last = undefined;
    visit.change(parameters);
  }
  const trail = [["Topics", "topics"], [topic, "topic", { name: topic }]];
  const forget = () => (last = undefined);
  return { title: "Records", trail, tools: [actions, form(visit.parameters, searchFor)], draw, forget };
}

function queryOf(parameters) {
  const { topic, partition, from = "newest", offset, time, until, limit, cursor } = parameters;
  const order = from === "newest" || from === "live" ? "newest" : "oldest";
  const time_ms = from === "time" && time ? new Date(time).getTime() : "";
  const start = { order, time_ms, offset: from === "offset" ? offset : "" };
  const end_time_ms = until ? new Date(until).getTime() : "";
  return { topic, partition, ...start, end_time_ms, ...filtersOf(parameters), limit: limit || 50, cursor };
}

const isSearching = ({ found, stopped }) => found.more && !found.records.length && !stopped;

async function searchOn(search, query) {
  const end = performance.now() + SEARCH_MS;
  while (isSearching(search) && performance.now() < end) {
    const { found } = search;
    const next = await get("records", { ...query, cursor: found.cursor });
    if (search.stopped || search.found !== found) return;
    const problems = [...new Set([...found.problems, ...next.problems])];
    search.found = { ...next, problems, searched: found.searched + next.searched };
  }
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
    field("Until", "until", { type: "datetime-local", step: 1 }),
    field("Partition", "partition", { type: "number", min: 0, placeholder: "all", class: "narrow" }),
    field("Limit", "limit", { type: "number", min: 1, max: 500, placeholder: "50", class: "narrow" }),
    h("label", "Transactions", choice({ name: "committed" }, TRANSACTIONS, parameters.committed)),
    field("Key", "key", { placeholder: "any", autocapitalize: "off" }, "share"),
    field("Contains", "contains", { type: "search", placeholder: "key, value or header" }, "grow"),
    field("Field of the value", "field", { placeholder: "customer.id", autocapitalize: "off" }, "share"),
    field("Equals", "equals", { placeholder: "anything", autocapitalize: "off" }, "share"),
    h("button.primary", "Search"),
  );
}

function results(found, topic, live, goOn, stop) {
  const open = ({ partition, offset }) => openRecord({ topic, partition, offset }, found.may);
  const rows = table(found.records, (record) => `${record.partition} ${record.offset}`, [
    ["Partition", "partition", "number.wide"],
    ["Offset", (record) => button(String(record.offset), null, "link"), "number"],
    ["Time", (record) => moment(record.timestamp), "wide.muted"],
    ["Key", (record) => !record.note && preview(record.key), "key"],
    ["Value", valueCell, "value"],
    ["Size", (record) => record.value && bytes(record.value.size), "number.wide.muted"],
  ], open);
  const none = found.more && !live ? `No match so far. ${stop ? "Searching…" : "Stopped."}` : "No records.";
  const action = stop ? button("Stop", stop) : button("Continue", () => goOn(found.cursor));
  const footer = h("div.pager",
    h("span", `${plural(found.records.length, "record")} shown, ${count(found.searched)} searched`),
    live ? badge("live", "good") : found.more && action,
  );
  return [
    found.problems.slice(0, 5).map((problem) => notice("warn", sentence(problem))),
    found.skipped && notice("plain", "Records arrive faster than the live view reads them, so it skips some."),
    card("", [found.records.length ? rows : empty(none), footer]),
  ];
}

function valueCell(record) {
  return record.note ? h("span.muted", record.note) : [transactionBadge(record), preview(record.value)];
}

function preview(part) {
  if (!part) return h("span.muted", "null");
  const trouble = part.problem ? "not decoded" : part.warning && "uncertain";
  const kind = trouble ? badge(trouble, "warn") : part.subject && badge(`v${part.version}`);
  return [kind || (part.hex && badge("hex")), h("code", part.text, part.cut && "…")];
}
