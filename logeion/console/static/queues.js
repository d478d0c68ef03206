// The queues (share groups) by their waiting records, and one queue with its partitions.

import { get } from "./api.js";
import { chart, series, sparkline } from "./charts.js";
import { h, show } from "./dom.js";
import { count } from "./format.js";
import {
  address, badge, card, empty, filter, hiddenFigures, link, listing, noneSeen, notice, pager, table, tiles,
} from "./parts.js";

// A dead letter is written within moments, unless its topic is missing or refuses it.
const HELD_MS = 5_000;

const noted = (queue, figure, at) => series(`${figure} ${queue.name}`).add(at, queue[figure]);
const holdsLetters = (queue, at) => noted(queue, "archiving", at).heldFor((value) => value > 0) >= HELD_MS;
const incomplete = (answer) => !answer.complete && notice("warn", "Figures are missing: a node does not answer.");

const COUNTS = [
  ["Waiting", (row) => h("b", count(row.waiting)), "number"],
  ["Locked", (row) => count(row.locked), "number"],
  ["Delayed", (row) => count(row.delayed), "number.wide"],
  ["Dead", (row) => count(row.dead), "number.wide"],
];

function state(queue, at) {
  if (holdsLetters(queue, at)) return badge("dead letters held", "bad");
  if (queue.waiting === null) return badge("unknown");
  if (!(queue.waiting || queue.locked || queue.delayed)) return badge("empty", "good");
  return queue.members !== 0 ? badge("active") : badge("no worker", "warn");
}

export function queuesPage(visit) {
  async function draw() {
    const list = await get("queues", listing(visit));
    const none = visit.parameters.match ? "No queue has this in its name." : "There are no queues yet.";
    if (!list.total) return incomplete(list) || card("", await noneSeen("queues", none));
    const waiting = (queue) => noted(queue, "waiting", list.at_ms);
    const longest = list.rows.filter((queue) => !queue.hidden).slice(0, 5)
      .sort((left, right) => left.name.localeCompare(right.name));
    const rows = table(list.rows, (queue) => queue.name, [
      ["Queue", (queue) => link(queue.name, "queue", { name: queue.name }), "name"],
      ["State", (queue) => state(queue, list.at_ms)],
      ["Topics", (queue) => queue.topics.join(", "), "name.wide"],
      ["Workers", (queue) => count(queue.members), "number.wide"],
      ...COUNTS,
      ["Trend", (queue) => sparkline(waiting(queue)), "trend.wide"],
    ]);
    return [
      incomplete(list),
      longest.length > 0 && chart("Waiting records", longest.map((queue) => [queue.name, waiting(queue)])),
      card("", [rows, pager(visit, list)]),
    ];
  }
  return { title: "Queues", tools: filter(visit, "Filter queues"), draw };
}

export function queuePage(visit) {
  const { name } = visit.parameters;
  const tools = h("div.row");
  async function draw() {
    const queue = await get("queue", { name, ...listing(visit) });
    const letters = h("a.button", { href: address("letters", { name }) }, "Dead letters");
    show(tools, queue.may.includes("see_letters") && letters);
    const lines = ["waiting", "locked", "delayed"].map((figure) => [figure, noted(queue, figure, queue.at_ms)]);
    const none = queue.hidden ? "You may see none of its partitions." : "No worker has fetched yet.";
    const partitions = queue.total ? [partitionTable(queue), pager(visit, queue)] : empty(none);
    return [
      incomplete(queue),
      hiddenFigures(queue, "queue"),
      holdsLetters(queue, queue.at_ms) && notice("bad",
        `${count(queue.archiving)} dead letters cannot be written. Their topic must exist, and have`,
        h("code", "errors.deadletterqueue.group.enable=true"),
      ),
      tiles(
        ["Waiting", count(queue.waiting)],
        ["Locked", count(queue.locked)],
        ["Delayed", count(queue.delayed)],
        ["Dead", count(queue.dead)],
      ),
      !queue.hidden && chart("Records", lines),
      card("Partitions", partitions, h("span.muted", `Workers: ${count(queue.members)}`)),
    ];
  }
  return { title: name, trail: [["Queues", "queues"]], tools, draw };
}

function partitionTable({ rows }) {
  const named = (row) => `${row.name}-${row.partition}`;
  const oldest = ({ name, partition, start }) => ({ topic: name, partition, from: "offset", offset: start });
  return table(rows, named, [
    ["Partition", (row) => link(named(row), "records", oldest(row)), "name"],
    ["Start offset", (row) => count(row.start), "number.wide"],
    ...COUNTS,
  ]);
}
