// The building blocks of the pages.

import { getCalmly, loadModule, queryString } from "./api.js";
import { h, show } from "./dom.js";
import { count, plural, sentence } from "./format.js";

export const PAGE_ROWS = 50;
const COPIED_MS = 2_000;

export const PROBLEMS = {
  offline: ["offline", "bad"],
  under_min_isr: ["under min ISR", "bad"],
  under_replicated: ["under-replicated", "warn"],
  reassigning: ["being moved", "plain"],
};

export function address(page, parameters = {}) {
  return `#/${page}${queryString(parameters)}`;
}

export function link(text, page, parameters, style = "") {
  return h(`a.${style}`, { href: address(page, parameters) }, text);
}

export const named = (row) => `${row.topic}-${row.partition}`;
export const topicLink = (row) => link(named(row), "topic", { name: row.topic });
export const recordsLink = ({ topic, partition }, offset, committed) =>
  link(named({ topic, partition }), "records", { topic, partition, from: "offset", offset, committed });
export const linkTo = (page) => ({ name }) => link(name, page, { name });

export function button(text, onclick, style = "") {
  return h(`button.${style}`, { type: "button", onclick }, text);
}

/** A button for each of these [right, text, onclick, style] whose right is in `may`. */
export function offered(may, ...offers) {
  return offers.filter(([right]) => may.includes(right)).map(([, ...rest]) => button(...rest));
}

/** Stands for the functions of a module that only a click needs, so that no first paint waits for the module. */
export function onDemand(file) {
  const missing = (error) => show(document.getElementById("done"), h("p", sentence(error.message)));
  const get = (_, name) => (...given) => loadModule(file).then((module) => module[name](...given), missing);
  return new Proxy({}, { get });
}

/** A button in a table's row. A screen reader also hears what the row is about. */
export function rowButton(text, about, onclick) {
  return h("button.link", { type: "button", "aria-label": `${text}: ${about}`, onclick }, text);
}

/** Browsers open the clipboard only to pages on HTTPS or on their own host. */
export function copyButton(label, text, style = "link") {
  async function copy({ target }) {
    target.textContent = await navigator.clipboard.writeText(text).then(() => "Copied", () => "Not copied");
    setTimeout(() => (target.textContent = label), COPIED_MS);
  }
  return isSecureContext && button(label, copy, style);
}

/** `tone` is good, warn, bad or plain. */
export function badge(text, tone = "plain") {
  return h(`span.badge.${tone}`, text);
}

export function stateBadge({ state }) {
  const tones = { running: "good", starting: "warn", stopping: "warn", paused: "warn" };
  return badge(state, tones[state] ?? "bad");
}

export function notice(tone, ...content) {
  return h(`p.notice.${tone}`, content);
}

/** A row of `/api/attention`. Its `title` and `detail` may have links. */
export function finding({ level, title, detail, next }, action) {
  return h(`p.notice.finding.${level === "error" ? "bad" : "warn"}`,
    h("b", title),
    h("span.detail", detail),
    (next || action) && h("span.next", next && [h("code", next), copyButton("Copy", next)], action),
  );
}

/** The way to the muted findings, if there are some or may be. */
export function mutedLink(findings, mutes = 0) {
  const text = findings ? plural(findings, "muted finding") : plural(mutes, "mute");
  return findings + mutes > 0 && h("p.muted", link(`Show ${text}`, "", { findings: "muted" }));
}

/** The findings of a group or queue. */
export function readerFindings({ attention, muted = [] }) {
  return [attention.map((row) => finding(row)), mutedLink(muted.length)];
}

export function card(title, content, action) {
  return h("section.card", { "data-key": title }, title && h("div.title", h("h2", title), action), content);
}

export function empty(text, command) {
  return h("div.empty", h("p", text), command && h("code", command));
}

/** `empty` for a list. ACLs may hide its rows from a user, so a user is not told that there are none. */
export async function noneSeen(visit, thing, text, command) {
  const { user } = await getCalmly("access");
  if (user) return empty(`There are no ${thing}s here that you may see.`);
  return visit.parameters.match ? empty(`No ${thing} has this name or state.`) : empty(text, command);
}

/** The notice for a group or queue whose figures are `hidden`. */
export function hiddenFigures({ hidden }, kind) {
  return hidden && notice("plain", `The totals are unknown: this ${kind} reads a topic that you may not describe.`);
}

/** Large figures, each given as [label, value, tone, remark]. */
export function tiles(...figures) {
  const tile = ([label, value, tone, remark]) =>
    h("div.card", h("dt", label), h(`dd.${tone || ""}`, value), remark && h("dd.remark", remark));
  return h("dl.tiles", { "data-key": "tiles" }, figures.map(tile));
}

/**
 * A table. Each column is [heading, cell of a row, classes, sort]; a phone hides the columns of the class "wide".
 * A cell or key is a function of the row, or the name of its field. `sort` is as in the node's lists.
 * A click anywhere in a row, also on its button, calls `open`.
 */
export function table(rows, keyOf, columns, open, head = plainHead) {
  const read = (row, how) => (typeof how === "string" ? row[how] : how(row));
  const heads = columns.map(head);
  const cells = (row) => columns.map(([, cell, classes = ""]) => h(`td.${classes}`, read(row, cell)));
  // A click that ends the selection of some text opens nothing.
  const opener = (row) => ({ target }) => (target.matches("button") || getSelection().isCollapsed) && open(row);
  const line = (row) =>
    h(open ? "tr.opens" : "tr", { "data-key": read(row, keyOf), onclick: open && opener(row) }, cells(row));
  return h("div.scroll", h("table", h("thead", h("tr", heads)), h("tbody", rows.map(line))));
}

const plainHead = ([heading, , classes = ""]) => h(`th.${classes}`, { scope: "col" }, heading);

/** Headings that sort. The order is in the address, as `parameter`. A column of numbers begins with the largest. */
const sortingHead = (visit, parameter) => (column) => {
  const [heading, cell, classes = "", field = typeof cell === "string" && cell] = column;
  if (!field) return plainHead(column);
  const now = visit.parameters[parameter] || "rank";
  const order = { [field]: "ascending", [`-${field}`]: "descending" }[now];
  const descends = order ? order === "ascending" : classes.includes("number") && !["rank", "time_left_ms"].includes(field);
  const skip = parameter === "sort" ? "" : visit.parameters.skip;
  const sort = () => visit.change({ [parameter]: descends ? `-${field}` : field, skip });
  return h(`th.${classes}`, { scope: "col", "aria-sort": order }, button(heading, sort, "link.sort"));
};

/** One page of a list that the node sorts, with its pager. */
export function listTable(visit, list, keyOf, columns) {
  return [table(list.rows, keyOf, columns, null, sortingHead(visit, "sort")), pager(visit, list)];
}

/** A table that has all its rows, and sorts them itself. Unknown values come last. */
export function wholeTable(visit, parameter, rows, keyOf, columns) {
  const [, reversed, fields] = /^(-?)(.*)/.exec(visit.parameters[parameter] ?? "");
  const compare = (left, right) => fields.split(",").reduce((decided, field) => {
    const [a, b] = [left, right].map((row) => field.split(".").reduce((part, name) => part?.[name], row) ?? null);
    if (decided || a === null || b === null) return decided || (a === null) - (b === null);
    return (reversed ? -1 : 1) * (typeof a === "string" ? a.localeCompare(b, "en", { numeric: true }) : a - b);
  }, 0);
  return table(rows.toSorted(compare), keyOf, columns, null, sortingHead(visit, parameter));
}

// Columns of numbers. A phone hides a detail.
const numbers = (classes) => (heading, field, format = count) => [heading, (row) => format(row[field]), classes, field];
export const figure = numbers("number");
export const detail = numbers("number.wide");
export const bold = (value) => h("b", count(value));

/** What an act would do to each partition. */
export function previewTable(rows, columns) {
  const rest = rows.length > PAGE_ROWS && h("div.pager", `and ${plural(rows.length - PAGE_ROWS, "more partition")}`);
  return [table(rows.slice(0, PAGE_ROWS), named, columns), rest];
}

/** The parameters that ask for the present page of a list. */
export function listing({ parameters: { match, skip, sort } }) {
  return { match, states: match && true, skip, sort, limit: PAGE_ROWS };
}

export function pager(visit, { total }) {
  const skip = Number(visit.parameters.skip) || 0;
  const step = (text, to, disabled) => h("button", { disabled, onclick: () => visit.change({ skip: to }) }, text);
  return (total > PAGE_ROWS || skip > 0) && h("div.pager",
    h("span", `${count(Math.min(skip + 1, total))}–${count(Math.min(skip + PAGE_ROWS, total))} of ${count(total)}`),
    step("Previous", Math.max(skip - PAGE_ROWS, 0), skip === 0),
    step("Next", skip + PAGE_ROWS, skip + PAGE_ROWS >= total),
  );
}

export function filter(visit, label) {
  const oninput = (event) => visit.change({ match: event.target.value, skip: "" });
  const value = visit.parameters.match;
  return h("input", { type: "search", placeholder: label, "aria-label": label, value, oninput });
}

/** A list to choose from; `options` maps each value to its text. */
export function choice(attributes, options, chosen) {
  const option = ([value, text]) => h("option", { value, selected: value === chosen }, text);
  return h("select", attributes, Object.entries(options).map(option));
}
