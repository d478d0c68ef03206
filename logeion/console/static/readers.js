// What the pages of groups and queues share: the node's judgement of a reader, and its charts.

import { chart, rates, withPast } from "./charts.js";
import { h } from "./dom.js";
import { count, duration } from "./format.js";
import { badge, detail } from "./parts.js";

// Twice the interval at which clients commit by default.
const RATE_MS = 10_000;

const age = (ms) => duration(ms || null);
export const badges = ({ labels }, ...more) => h("div.badges", more, labels.map(({ text, tone }) => badge(text, tone)));
/** The lag of a compacted topic also counts the offsets of records that are gone. */
export const lagOf = ({ lag, compacted }) => `${compacted && lag ? "≤ " : ""}${count(lag)}`;

export const TIMES = [
  detail("Oldest unread", "lag_ms", age),
  ["Time left", (row) => h(row.at_risk ? "b.bad" : "span", duration(row.time_left_ms)), "number.wide", "time_left_ms"],
];

function catchUp({ activity, trend, catch_up_ms }) {
  if (activity === "caught_up") return ["done", "good", "Nothing waits."];
  if (activity === "unknown" || activity === "not_committing") return ["–", "", "Its position is unknown."];
  if (activity !== "reading") return ["no", "warn", "It does not move now."];
  if (trend === "gaining") return [`in ${duration(catch_up_ms)}`, "", "It reads more than arrives."];
  if (trend === "falling_behind") return ["no", "warn", "More arrives than it reads."];
  return trend ? ["no", "", "It reads as much as arrives."] : ["–", "", "It has no lasting backlog."];
}

function timeLeft({ at_risk, time_left_ms, limit, by_disk }, thing) {
  if (time_left_ms === null) return ["–"];
  const setting = limit === "size" ? "retention.bytes" : "retention.ms";
  const left = time_left_ms ? duration(time_left_ms) : "none";
  if (at_risk) return [left, "bad", `Then it loses ${thing}s. ${by_disk ? "Make room on the disk" : `Raise ${setting}`}.`];
  return [left, "", `Until ${by_disk ? "a half full disk" : setting} deletes its next ${thing}.`];
}

/** The tiles that say how far a reader is behind, and what will come of that. */
export function outlook(reader, thing) {
  return [
    ["Oldest unread", age(reader.lag_ms)],
    ["Catches up", ...catchUp(reader)],
    ["Time left", ...timeLeft(reader, thing)],
  ];
}

/** The rate of a reader's counter. A sum over other partitions is another series. */
export const rateOf = (kind, { name, total = "" }, figure, at, value) =>
  rates(`${figure} ${kind} ${total} ${name}`, at, value, RATE_MS);

/** Arrivals beside the reader's work. `counters` has the names of the node's history. */
export function ratesChart(title, kind, reader, counters) {
  const line = ([figure, value]) =>
    [figure, withPast(rateOf(kind, reader, figure, reader.at_ms, value), kind, reader.name, figure)];
  return chart(title, Object.entries(counters).map(line));
}
