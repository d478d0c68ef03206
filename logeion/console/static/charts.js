// Charts. The browser keeps the last minutes, and the node the hour before them.

import { get } from "./api.js";
import { h } from "./dom.js";
import { duration, short } from "./format.js";

const HISTORY_MS = 300_000;
const RATE_MS = 2_000;
// The time without a sample after which a series begins again.
const GAP_MS = 8_000;
const SERIES_MAX = 1_000;
// The node takes a sample at most this often.
const PAST_MS = 15_000;
const WARM_MS = 10_000;
// All other figures of the node's history are rates.
const LEVELS = ["lag", "waiting", "locked", "delayed"];

class Series {
  points = [];

  /** Adds a sample; null is a gap. */
  add(at, value) {
    if (at - this.points.at(-1)?.at > GAP_MS) this.points = [];
    if (at !== this.points.at(-1)?.at) this.points.push({ at, value });
    while (at - this.points[0].at > HISTORY_MS) this.points.shift();
    return this;
  }

  get last() {
    return this.points.at(-1)?.value ?? null;
  }

  /** The growth of a counter in a second; null if the counter is unknown or has begun again. */
  rate(over = RATE_MS) {
    const last = this.points.at(-1);
    const first = this.points.findLast((point) => point.at <= last.at - over) ?? this.points[0];
    if (first === last || first.value === null || last.value === null || last.value < first.value) return null;
    return ((last.value - first.value) * 1000) / (last.at - first.at);
  }

  /** For how many milliseconds all samples have passed this test. */
  heldFor(test) {
    const first = this.points[this.points.findLastIndex((point) => !test(point.value)) + 1];
    return first ? this.points.at(-1).at - first.at : 0;
  }
}

const all = new Map();

/** The series of this name. The series that was unused for longest makes room. */
export function series(name) {
  const found = all.get(name) ?? new Series();
  all.delete(name);
  all.set(name, found);
  if (all.size > SERIES_MAX) all.delete(all.keys().next().value);
  return found;
}

/** Adds a sample of a counter, and returns the series of its rates. */
export function rates(name, at, total, over) {
  return series(`rate of ${name}`).add(at, series(name).add(at, total).rate(over));
}

// The node's answers, by subject. Another user must not see them.
const pasts = new Map();
addEventListener("token", () => [pasts, all].forEach((kept) => kept.clear()));

/** A live series, after the node's history of that figure. No page waits for the history. */
export function withPast(live, kind, name, figure) {
  const [key, now] = [`${kind} ${name}`, performance.now()];
  for (const [other, { at }] of pasts) {
    if (now - at > 2 * PAST_MS) pasts.delete(other);
  }
  const past = pasts.get(key) ?? pasts.set(key, { at: -Infinity }).get(key);
  if (now - past.at > PAST_MS && !document.hidden) {
    past.at = now;
    get("history", { kind, name }).then((answer) => (past.answer = answer), () => (past.answer = null));
  }
  const earlier = (past.answer?.at_ms ?? []).map((at, index) => ({ at, value: past.answer[figure][index] }));
  if (!earlier.some(({ value }) => value !== null)) return live;
  // A page's first rates cover only moments, and would draw a spike or a dip.
  const from = Math.max(earlier.at(-1).at, LEVELS.includes(figure) ? 0 : live.points[0]?.at + WARM_MS);
  const points = [...earlier, ...live.points.filter(({ at }) => at > from)];
  return { points, last: points.at(-1).value };
}

function scaleOf(lines) {
  const points = lines.flatMap((line) => line.points);
  const end = Math.max(...points.map((point) => point.at));
  const start = Math.min(...points.filter((point) => point.value !== null).map((point) => point.at));
  const highest = Math.max(1, ...points.map((point) => point.value));
  const unit = 10 ** Math.floor(Math.log10(highest));
  const top = unit * [2, 3, 4, 6, 8, 10].find((step) => step * unit > highest);
  return { end, top, span: Math.max(end - start, 1000) };
}

/** The unbroken stretches of a series, as [x, y] from 0 to 100. */
function stretches({ points }, { end, top, span }) {
  const found = [[]];
  for (const { at, value } of points) {
    if (value === null) found.push([]);
    else found.at(-1).push([(end - at) / span, value / top].map((far) => (100 - far * 100).toFixed(1)));
  }
  return found.filter((stretch) => stretch.length > 1);
}

function plot(lines, scale, attributes) {
  const paths = lines.map((line, index) => {
    const parts = stretches(line, scale);
    const area = parts.map((part) => `M${part[0][0]},100L${part.join("L")}V100Z`);
    return [
      lines.length <= 2 && h(`path.area.color${index}`, { d: area.join("") }),
      h(`path.line.color${index}`, { d: parts.map((part) => `M${part.join("L")}`).join("") }),
    ];
  });
  const grid = h("path.grid", { d: "M0,0H100M0,50H100M0,100H100" });
  return h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", ...attributes }, grid, paths);
}

/** A chart of up to five lines, each given as [label, series]. */
export function chart(title, labelled, format = short) {
  const lines = labelled.map(([, line]) => line);
  const scale = scaleOf(lines);
  const legend = labelled.map(([label, line], index) =>
    h("span.legend", h(`i.color${index}`), h("span", label), h("b", format(line.last))),
  );
  return h("figure.card.chart",
    h("figcaption", h("h2", title), legend),
    h("div.y", [scale.top, scale.top / 2, 0].map((value) => h("span", format(value)))),
    plot(lines, scale, { role: "img", "aria-label": title }),
    h("div.x", [1, 0.5].map((part) => h("span", `${duration(scale.span * part)} ago`)), h("span", "now")),
  );
}

/** The order of the names keeps each line's colour. */
export function topChart(title, rows, lineOf) {
  const top = rows.toSorted((left, right) => left.name.localeCompare(right.name));
  return top.length > 0 && chart(title, top.map((row) => [row.name, lineOf(row)]));
}

function sparkline(line) {
  const recent = { points: line.points.slice(-60) };
  return plot([recent], scaleOf([recent]), { class: "sparkline", "aria-hidden": "true" });
}

export const trend = (lineOf) => ["Trend", (row) => sparkline(lineOf(row)), "trend.wide"];
