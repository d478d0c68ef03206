// The queues (share groups) by their waiting records, and one queue with its partitions.

import { get } from "./api.js";
import { chart, series, topChart, trend, withPast } from "./charts.js";
import { h, show } from "./dom.js";
import { count } from "./format.js";
import {
  badge, bold, button, card, detail, empty, figure, hiddenFigures, link, linkTo, listing, listTable, named, noneSeen,
  notice, onDemand, readerFindings, recordsLink, tiles,
} from "./parts.js";
import { badges, outlook, ratesChart, TIMES } from "./readers.js";

// A dead letter is written within moments, unless its topic is missing or refuses it.
const HELD_MS = 5_000;

const { mute } = onDemand("./mute_acts.js");

const noted = (queue, field, at) => series(`${field} ${queue.name}`).add(at, queue[field]);
const holdsLetters = (queue, at) => noted(queue, "archiving", at).heldFor((value) => value > 0) >= HELD_MS;
const incomplete = (answer) =>
  !answer.complete && notice("warn", "Some counts are missing: a node is starting or does not answer.");

const COUNTS = [
  figure("Waiting", "waiting", bold),
  figure("Locked", "locked"),
  detail("Delayed", "delayed"),
  detail("Dead", "dead"),
  detail("Deleted", "deleted"),
];

const state = (queue, at) => badges(queue, holdsLetters(queue, at) && badge("dead letters held", "bad"));

export function queuesPage(visit) {
  async function draw() {
    const list = await get("queues", listing(visit));
    if (!list.total) return incomplete(list) || card("", await noneSeen(visit, "queue", "There are no queues yet."));
    const waiting = (queue) => noted(queue, "waiting", list.at_ms);
    const rows = listTable(visit, list, "name", [
      ["Queue", linkTo("queue"), "name", "name"],
      ["State", (queue) => state(queue, list.at_ms), "name", "rank"],
      ["Topics", (queue) => queue.topics.join(", "), "name.wide"],
      detail("Workers", "members"),
      ...COUNTS,
      TIMES[0],
      trend(waiting),
    ]);
    return [
      incomplete(list),
      topChart("Waiting records", list.largest, (queue) => withPast(waiting(queue), "queue", queue.name, "waiting")),
      card("", rows),
    ];
  }
  return { filter: "Filter by name or state", draw };
}

export function queuePage(visit) {
  const { name } = visit.parameters;
  const tools = h("div.row");
  async function draw() {
    const queue = await get("queue", { name, ...listing(visit) });
    const letters = link("Dead letters", "letters", { name }, "button");
    const muting = queue.may_mute && button("Mute", () => mute({ subject: "queue", name }));
    show(tools, queue.may.includes("see_letters") && letters, muting);
    const lines = ["waiting", "locked", "delayed"]
      .map((field) => [field, withPast(noted(queue, field, queue.at_ms), "queue", name, field)]);
    const counters = { arrived: queue.arrived, finished: queue.finished, dead: queue.dead };
    const none = queue.hidden ? "You may see none of its partitions." : "No worker has fetched yet.";
    const partitions = queue.total ? partitionTable(visit, queue) : empty(none);
    return [
      h("div.stack", readerFindings(queue)),
      incomplete(queue),
      hiddenFigures(queue, "queue"),
      holdsLetters(queue, queue.at_ms) && notice("bad",
        `${count(queue.archiving)} dead letters cannot be written. The log of the partition's leader says why. `,
        "A topic that the queue's settings name must exist, and have",
        h("code", "errors.deadletterqueue.group.enable=true"),
      ),
      queue.deleted > 0 && notice("warn", `Retention or a trim has deleted unfinished jobs: ${count(queue.deleted)}.`),
      tiles(["Waiting", count(queue.waiting), "", badges(queue)], ...outlook(queue, "job")),
      !queue.hidden && h("div.pair", chart("Jobs", lines), ratesChart("Jobs per second", "queue", queue, counters)),
      card("Partitions", partitions, h("span.muted", `Workers: ${count(queue.members)}. Dead jobs: ${count(queue.dead)}.`)),
    ];
  }
  return { title: name, tools, draw };
}

function partitionTable(visit, queue) {
  const rows = queue.rows.map((row) => ({ ...row, topic: row.name }));
  return listTable(visit, { ...queue, rows }, named, [
    ["Partition", (row) => recordsLink(row, row.start), "name", "name,partition"],
    ["State", badges, "name.wide", "rank"],
    detail("Start offset", "start"),
    ...COUNTS,
    TIMES[0],
  ]);
}
