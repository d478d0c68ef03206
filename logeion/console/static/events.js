// The cluster's changes of state.

import { get } from "./api.js";
import { h } from "./dom.js";
import { count, moment } from "./format.js";
import { card, choice, empty, filter, notice } from "./parts.js";

const TONES = { error: "bad", warning: "warn" };
const TOGETHER_MS = 500;

/** Joins the events of one kind that came at about the same time. */
function joined(events) {
  const latest = new Map();
  const rows = [];
  for (const event of events) {
    const first = latest.get(event.kind);
    if (first && !event.kind.startsWith("group.") && event.at_ms - first.at_ms < TOGETHER_MS) {
      first.more += 1;
    } else {
      rows.push({ ...event, more: 0 });
      latest.set(event.kind, rows.at(-1));
    }
  }
  return rows;
}

/** Events, newest first. With `since` they are a timeline from that moment on. With `most`, similar ones are joined. */
export function eventList(events, { most, since } = {}) {
  const rows = most ? joined(events) : events;
  const time = (at) => (since ? `+${((at - since) / 1000).toFixed(3)} s` : moment(at));
  const item = (event) => h("li",
    h("time", time(event.at_ms)),
    h(`i.${TONES[event.level] ?? "plain"}`, { role: "img", title: event.level }),
    h("span", event.text, event.more > 0 && h("span.muted", ` and ${count(event.more)} more like it`)),
    h("code.wide", event.kind),
  );
  if (!rows.length) return empty("No events.");
  return h("ol.events", (since ? rows : rows.toReversed()).slice(0, most).map(item));
}

export function eventsPage(visit) {
  async function draw() {
    const { match, level } = visit.parameters;
    const { events, silent } = await get("events", { match, level });
    return [
      silent.map((node) => notice("warn", `Node ${node} does not answer, so the events of its actors are missing.`)),
      card("", eventList(events)),
    ];
  }
  const levels = { info: "Changes", warning: "Problems", debug: "Everything" };
  const onchange = (event) => visit.change({ level: event.target.value });
  const level = choice({ "aria-label": "Level", onchange }, levels, visit.parameters.level);
  return { tools: h("div.row", level, filter(visit, "Filter events")), draw };
}
