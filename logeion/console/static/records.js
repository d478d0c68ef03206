// The browser of records: the newest ones (also live), or those from an offset or a time on.

import { get, getWith } from "./api.js";
import { h, show } from "./dom.js";
import { bytes, count, moment, plural, sentence } from "./format.js";
import { badge, button, card, choice, empty, notice, offered, table } from "./parts.js";
import { openRecord, transactionBadge } from "./record.js";
import { download, publish } from "./record_acts.js";
import { resolveTime, TIME_EXAMPLES } from "./times.js";

const STARTS = { newest: "Newest", live: "Newest, live", oldest: "Oldest", offset: "Offset", time: "Time" };
const TRANSACTIONS = { true: "Committed", false: "All" };
const NEEDS_FIELD = "Equals needs a field of the value, such as customer.id. To find a text anywhere, use Contains.";
const LIMIT = 50;
const LIMIT_MAX = 500;
const PROBLEMS_MAX = 5;
// A search shows its progress this often.
const SEARCH_MS = 1_500;

export function recordsPage(visit) {
  const { topic } = visit.parameters;
  const actions = h("div.row");
  const controls = form(visit.parameters, searchFor);
  // The search of the shown page, and the cursors of the pages up to it.
  let last;
  let cursors = [""];
  // An age such as 1h means one moment for all pages of a search, and for its download.
  let selected;

  async function draw() {
    const asked = (selected ??= selectionOf(visit.parameters));
    const selection = await asked.catch((error) => {
      if (selected === asked) selected = undefined;
      throw error;
    });
    if (selected !== asked) return undefined;
    if (selection.equals && !selection.field) return notice("warn", NEEDS_FIELD);
    const { from = "newest", limit } = visit.parameters;
    const live = from === "live";
    const query = { ...selection, order: live || from === "newest" ? "newest" : "oldest", limit: limit || LIMIT };
    const search = (last ??= {});
    const isFirst = !search.found;
    if (isFirst) search.found = await getWith("records", query, { cursor: cursors.at(-1) });
    else if (live) search.found = await withNews(search.found, query);
    else if (isSearching(search, query)) await searchOn(search, query);
    if (!isFirst) await followTransactions(search.found, topic);
    if (search !== last) return undefined;
    const { may, partitions, cursor, consume_options } = search.found;
    show(actions, offered(may,
      ["read", "Download", () => download(selection, consume_options)],
      ["write", "Publish", () => publish({ name: topic, partitions })],
    ));
    function setStopped(stopped) {
      search.stopped = stopped;
      visit.change({});
    }
    return results(search.found, topic, live, {
      stop: !live && isSearching(search, query) && (() => setStopped(true)),
      goOn: () => (search.stopped ? setStopped(false) : turnTo([...cursors, cursor])),
      goBack: cursors.length > 1 && (() => turnTo(cursors.slice(0, -1))),
      again: () => searchFor({}),
      showAll: () => {
        controls.elements.committed.value = "false";
        searchFor({ committed: "false" });
      },
    });
  }
  function turnTo(pages, parameters = {}) {
    [last, cursors] = [undefined, pages];
    // No row and no download of the old search may stay under the new one.
    show(actions);
    show(document.getElementById("trouble"));
    show(document.getElementById("page"), h("div.empty.loading", "Searching…"));
    visit.change(parameters);
  }
  function searchFor(parameters) {
    selected = undefined;
    turnTo([""], parameters);
  }
  const trail = [["Topics", "topics"], [topic, "topic", { name: topic }]];
  const forget = () => (last = undefined);
  return { title: "Records", trail, tools: [actions, controls], draw, forget };
}

/** The filters of the API for the parameters of the page. The list and the download both ask with these. */
async function selectionOf(parameters) {
  const { topic, partition, from, offset, before, time, until, committed, key, contains, field, equals } = parameters;
  const [time_ms, end_time_ms] = await Promise.all(
    [from === "time" ? time : "", until].map((text) => text && resolveTime(text)),
  );
  const range = { offset: { offset, end_offset: before }, time: { time_ms } }[from];
  const filters = { key, contains, field, equals };
  return { topic, partition, ...range, end_time_ms, committed: committed !== "false", ...filters };
}

const isSearching = ({ found, stopped }, { limit }) => found.more && found.records.length < limit && !stopped;

/** Fills the page. */
async function searchOn(search, query) {
  const end = performance.now() + SEARCH_MS;
  while (isSearching(search, query) && performance.now() < end) {
    const { found } = search;
    const room = query.limit - found.records.length;
    const next = await getWith("records", { ...query, limit: room }, { cursor: found.cursor });
    if (search.stopped || search.found !== found) return;
    const open = new Map([...next.open_transactions, ...found.open_transactions].map((each) => [each.partition, each]));
    search.found = {
      ...next,
      records: [...found.records, ...next.records],
      problems: [...new Set([...found.problems, ...next.problems])],
      open_transactions: [...open.values()],
      searched: found.searched + next.searched,
    };
  }
}

/** A live view asks for the records since its last answer. */
async function withNews(found, query) {
  const news = await getWith("records", query, { since: found.ends });
  const records = [...news.records, ...found.records].slice(0, query.limit);
  return { ...news, records, searched: found.searched + news.searched, skipped: found.skipped || news.more };
}

/** Asks what has become of unstable records, in one partition at a time. */
async function followTransactions(found, topic) {
  const unstable = found.records.filter(({ transaction }) => transaction === "unstable");
  if (!unstable.length) return;
  const { partition, offset } = unstable[Math.floor(Math.random() * unstable.length)];
  const ours = new Map(unstable.filter((each) => each.partition === partition).map((each) => [each.offset, each]));
  const range = { offset, end_offset: Math.max(...ours.keys()) + 1, order: "oldest", limit: LIMIT_MAX };
  for (const now of (await get("records", { topic, partition, ...range })).records) {
    if (ours.has(now.offset)) ours.get(now.offset).transaction = now.transaction;
  }
}

function form(parameters, searchFor) {
  const field = (label, name, attributes, style = "") =>
    h(`label.${style}`, label, h("input", { name, ...attributes, value: parameters[name] }));
  const number = { type: "number", min: 0, max: Number.MAX_SAFE_INTEGER };
  const offset = field("Offset", "offset", { ...number, placeholder: "0", class: "offset" });
  const before = field("Before offset", "before", { ...number, placeholder: "the end", class: "offset" });
  const time = field("Time", "time", { placeholder: TIME_EXAMPLES });
  const from = choice({ name: "from", onchange }, STARTS, parameters.from);
  function showFields() {
    for (const [label, start] of [[offset, "offset"], [before, "offset"], [time, "time"]]) {
      label.hidden = label.lastChild.disabled = from.value !== start;
    }
  }
  function onchange() {
    showFields();
    from.form.requestSubmit();
  }
  function onsubmit(event) {
    event.preventDefault();
    const { elements } = event.target;
    if (elements.equals.value && !elements.field.value) elements.field.focus();
    searchFor(Object.fromEntries(new FormData(event.target)));
  }
  showFields();
  return h("form.card.controls", { onsubmit },
    h("label", "From", from),
    offset,
    before,
    time,
    field("Until", "until", { placeholder: TIME_EXAMPLES }),
    field("Partition", "partition", { ...number, placeholder: "all", class: "narrow" }),
    field("Limit", "limit", { type: "number", min: 1, max: LIMIT_MAX, placeholder: LIMIT, class: "narrow" }),
    h("label", "Transactions", choice({ name: "committed", onchange }, TRANSACTIONS, parameters.committed)),
    h("div.filters",
      field("Key", "key", { placeholder: "any", autocapitalize: "off" }, "share"),
      field("Contains", "contains", { type: "search", placeholder: "key, value or header" }, "grow"),
      h("div.pair",
        field("Field of the value", "field", { placeholder: "customer.id", autocapitalize: "off" }, "share"),
        field("Equals", "equals", { placeholder: "anything", autocapitalize: "off" }, "share"),
      ),
      h("button.primary", "Search"),
    ),
  );
}

function results(found, topic, live, { stop, goOn, goBack, ...remedies }) {
  const open = ({ partition, offset }) => openRecord({ topic, partition, offset }, found.may);
  const rows = table(found.records, (record) => `${record.partition} ${record.offset}`, [
    ["Partition", "partition", "number.wide"],
    ["Offset", (record) => button(String(record.offset), null, "link"), "number"],
    ["Time", (record) => moment(record.timestamp), "wide.muted"],
    ["Key", (record) => !record.note && preview(record.key), "key"],
    ["Value", valueCell, "value"],
    ["Size", (record) => record.value && bytes(record.value.size), "number.wide.muted"],
  ], open);
  const none = found.more && !live ? `No match so far.${stop ? "" : " Stopped."}` : "No records.";
  const shown = found.records.filter(({ note }) => !note).length;
  const isHeld = found.open_transactions.length > 0;
  const footer = h("div.pager",
    h("span", `${plural(shown, "record")} shown, ${count(found.searched)} searched`),
    // Transactions come and go, so a notice would make the live rows jump.
    live && isHeld && badge("waits for a transaction", "warn"),
    goBack && button("Back", goBack),
    live ? badge("live", "good") : found.more && !stop && button("Continue", goOn),
  );
  const problems = found.problems.slice(0, PROBLEMS_MAX).map(sentence);
  if (found.problems.length > PROBLEMS_MAX) {
    problems.push(`There are ${plural(found.problems.length - PROBLEMS_MAX, "more problem")}.`);
  }
  if (found.unsearched_partitions && !stop) {
    problems.push(`The search has not reached ${plural(found.unsearched_partitions, "partition")} yet.`);
  }
  return [
    stop && notice("plain", "Searching…", button("Stop", stop)),
    problems.map((problem) => notice("warn", problem)),
    !live && isHeld && heldBack(found.open_transactions, remedies),
    found.skipped && notice("plain", "Records arrive faster than the live view reads them, so it skips some."),
    card("", [found.records.length ? rows : empty(none), footer]),
  ];
}

function heldBack([{ partition, offset }, ...others], { again, showAll }) {
  const more = others.length ? ` The same holds for ${plural(others.length, "more partition")}.` : "";
  return notice("warn",
    `Partition ${partition} had an open transaction at offset ${offset}, so its records from there on are missing.`,
    more,
    h("span.row", button("Search again", again), button("Show uncommitted", showAll)),
  );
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
