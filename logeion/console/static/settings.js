// The table of a topic's or a node's settings, with the source of each value.

import { h } from "./dom.js";
import { bytes, duration } from "./format.js";
import { badge, table } from "./parts.js";

/** `own` is the source that stands out. `change(row)` may return a button. */
export function settingsTable(rows, own, change) {
  const isOwn = (row) => row.source.startsWith(own);
  const name = (row) => h("span", { title: row.doc }, row.name.split(/(?<=\.)/).map((part) => [part, h("wbr")]));
  const value = (row) => [
    h(isOwn(row) ? "b" : "span", shown(row.name, row.value)),
    isOwn(row) && row.inherited !== null && h("div.muted", "instead of ", shown(row.name, row.inherited)),
  ];
  return table(rows, "name", [
    ["Name", name, "setting"],
    ["Value", value, "name"],
    ["Set by", (row) => (isOwn(row) ? badge(row.source, "color0") : h("span.muted", row.source)), "wide"],
    ...(change ? [[h("span.unseen", "Actions"), change, "actions"]] : []),
  ]);
}

/** The exact value, and what a large number means. */
function shown(name, value) {
  if (!value) return h("span.muted", value === null ? "unset or secret" : "empty");
  const unit = name.endsWith(".ms") ? duration : name.endsWith(".bytes") && bytes;
  return [value, unit && /^\d{4,15}$/.test(value) && h("span.muted.meaning", ` (${unit(Number(value))})`)];
}
