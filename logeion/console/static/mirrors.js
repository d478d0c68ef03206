// The mirrors with their lag, and one mirror with its partitions.

import { get } from "./api.js";
import { chart, series, sparkline } from "./charts.js";
import { h } from "./dom.js";
import { bytes, count, sentence } from "./format.js";
import { badge, card, empty, filter, link, listing, notice, pager, table, tiles } from "./parts.js";

// Each other state is the cause of a stop.
const TONES = {
  running: "good", copying: "good", promoted: "plain", starting: "plain",
  paused: "warn", retrying: "warn", unknown: "warn",
};

const stateOf = ({ state }) => badge(state, TONES[state] ?? "bad");
const lagOf = (mirror, at) => series(`mirror lag ${mirror.name}`).add(at, mirror.lag);
const offset = (value) => count(value < 0 ? null : value);

function health(mirror) {
  if (mirror.states.stopped) return badge(`${count(mirror.states.stopped)} stopped`, "bad");
  return mirror.problem ? badge("failing", "warn") : stateOf(mirror);
}

export function mirrorsPage(visit) {
  async function draw() {
    const list = await get("mirrors", listing(visit));
    if (!list.total) return card("", empty("There are no mirrors.", "logeion mirror create NAME --from ADDRESS"));
    const linked = (mirror) => link(mirror.name, "mirror", { name: mirror.name });
    const failing = list.rows.filter((mirror) => mirror.problem);
    const rows = table(list.rows, (mirror) => mirror.name, [
      ["Mirror", linked, "name"],
      ["State", health],
      ["Source", (mirror) => mirror.source, "name.wide"],
      ["Topics", (mirror) => count(mirror.topics || null), "number.wide"],
      ["Partitions", (mirror) => count(mirror.partitions || null), "number.wide"],
      ["Lag", (mirror) => h("b", count(mirror.lag)), "number"],
      ["Trend", (mirror) => sparkline(lagOf(mirror, list.at_ms)), "trend.wide"],
    ]);
    const problem = (mirror) => notice(mirror.states.stopped ? "bad" : "warn", linked(mirror), mirror.problem);
    return [h("div.stack", failing.map(problem)), card("", [rows, pager(visit, list)])];
  }
  return { title: "Mirrors", draw };
}

export function mirrorPage(visit) {
  const { name } = visit.parameters;
  async function draw() {
    const mirror = await get("mirror", { name, ...listing(visit) });
    if (mirror.state === "promoted") {
      const text = `This mirror of ${mirror.source} is promoted, and its topics are writable. To remove it:`;
      return card("", empty(text, `logeion mirror delete ${name}`));
    }
    const none = visit.parameters.match ? "No topic has this in its name." : "No copied topic is known.";
    const partitions = mirror.total ? [partitionTable(mirror), pager(visit, mirror)] : empty(none);
    const { copying, stopped } = mirror.states;
    return [
      h("div.stack",
        mirror.state === "paused" && notice("warn", "It is paused:", h("code", `logeion mirror resume ${name}`)),
        mirror.problems.map((problem) => notice("warn", problem)),
        mirror.notes.map((note) => notice("plain", sentence(note))),
      ),
      tiles(
        ["Lag", count(mirror.lag)],
        ["Partitions copying", `${count(copying)} of ${count(mirror.partitions)}`],
        ["Stopped", count(stopped), stopped && "bad"],
        ["Limit", mirror.bytes_per_second ? `${bytes(mirror.bytes_per_second)}/s` : "none"],
      ),
      chart("Offsets behind the source", [["lag", lagOf(mirror, mirror.at_ms)]]),
      card("Partitions", partitions, h("span.muted.name", `From ${mirror.source}`)),
    ];
  }
  return { title: name, trail: [["Mirrors", "mirrors"]], tools: filter(visit, "Filter topics"), draw };
}

function partitionTable({ rows }) {
  const named = (row) => `${row.topic}-${row.partition}`;
  const why = (row) => row.error && h("div.muted", sentence(row.error));
  return table(rows, named, [
    ["Partition", (row) => [link(named(row), "topic", { name: row.topic }), why(row)], "name"],
    ["State", stateOf],
    ["End here", (row) => offset(row.end), "number.wide"],
    ["At the source", (row) => offset(row.source_end), "number.wide"],
    ["Lag", (row) => h("b", count(row.lag)), "number"],
  ]);
}
