// The mirrors with their lag, and one mirror with its partitions.

import { get } from "./api.js";
import { chart, series, trend, withPast } from "./charts.js";
import { h } from "./dom.js";
import { bytes, count, sentence, unlessZero } from "./format.js";
import {
  badge, bold, card, detail, empty, figure, linkTo, listing, listTable, named, notice, tiles, topicLink,
} from "./parts.js";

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
    const linked = linkTo("mirror");
    const failing = list.rows.filter((mirror) => mirror.problem);
    const rows = listTable(visit, list, "name", [
      ["Mirror", linked, "name", "name"],
      ["State", health, "", "state"],
      ["Source", "source", "name.wide"],
      detail("Topics", "topics", unlessZero),
      detail("Partitions", "partitions", unlessZero),
      figure("Lag", "lag", bold),
      trend((mirror) => lagOf(mirror, list.at_ms)),
    ]);
    const problem = (mirror) => notice(mirror.states.stopped ? "bad" : "warn", linked(mirror), mirror.problem);
    return [h("div.stack", failing.map(problem)), card("", rows)];
  }
  return { draw };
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
    const partitions = mirror.total ? partitionTable(visit, mirror) : empty(none);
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
      chart("Offsets behind the source", [["lag", withPast(lagOf(mirror, mirror.at_ms), "mirror", name, "lag")]]),
      card("Partitions", partitions, h("span.muted.name", `From ${mirror.source}`)),
    ];
  }
  return { title: name, filter: "Filter topics", draw };
}

function partitionTable(visit, mirror) {
  const why = (row) => row.error && h("div.muted", sentence(row.error));
  return listTable(visit, mirror, named, [
    ["Partition", (row) => [topicLink(row), why(row)], "name", "topic,partition"],
    ["State", stateOf, "", "rank"],
    detail("End here", "end", offset),
    detail("At the source", "source_end", offset),
    figure("Lag", "lag", bold),
  ]);
}
