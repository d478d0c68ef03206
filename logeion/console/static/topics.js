// The list of topics, and one topic with its partitions.

import { get } from "./api.js";
import { chart, rates, sparkline } from "./charts.js";
import { h } from "./dom.js";
import { bytes, count, short } from "./format.js";
import { address, badge, card, empty, filter, link, listing, pager, table, tiles } from "./parts.js";

export const PROBLEMS = {
  offline: ["offline", "bad"],
  under_min_isr: ["under min ISR", "bad"],
  under_replicated: ["under-replicated", "warn"],
  reassigning: ["being moved", "plain"],
};

const health = ({ problem }) => badge(...(PROBLEMS[problem] ?? ["in sync", "good"]));
const written = (topic, at) => rates(`topic ${topic.name}`, at, topic.written);

export function topicsPage(visit) {
  async function draw() {
    const list = await get("topics", listing(visit));
    if (!list.total && visit.parameters.match) return card("", empty("No topic has this in its name."));
    if (!list.total) return card("", empty("There are no topics yet.", "logeion topic create orders"));
    const rows = table(list.rows, (topic) => topic.name, [
      ["Topic", (topic) => link(topic.name, "topic", { name: topic.name }), "name"],
      ["State", health],
      ["Partitions", (topic) => count(topic.partitions), "number.wide"],
      ["Replicas", (topic) => topic.replicas, "number.wide"],
      ["Leaders", (topic) => topic.leaders.map((node) => h("span.chip", node)), "wide"],
      ["Offsets", (topic) => count(topic.records), "number"],
      ["Size", (topic) => bytes(topic.size), "number.wide"],
      ["Records/s", (topic) => short(written(topic, list.at_ms).last), "number.wide"],
      ["Trend", (topic) => sparkline(written(topic, list.at_ms)), "trend.wide"],
    ]);
    return card("", [rows, pager(visit, list)]);
  }
  return { title: "Topics", tools: filter(visit, "Filter topics"), draw };
}

export function topicPage(visit) {
  const { name } = visit.parameters;
  async function draw() {
    const topic = await get("topic", { name, ...listing(visit) });
    const settings = Object.entries(topic.configs);
    const columns = [["Name", ([key]) => key, "name"], ["Value", ([, value]) => value, "name"]];
    return [
      tiles(
        ["Partitions", count(topic.partitions)],
        ["Replicas", topic.replicas],
        ["Offsets", count(topic.records)],
        ["Size of one copy", bytes(topic.size)],
      ),
      card("Partitions", [partitionTable(topic), pager(visit, topic)]),
      chart("Records per second", [["written", written(topic, topic.at_ms)]]),
      settings.length > 0 && card("Settings", table(settings, ([key]) => key, columns)),
    ];
  }
  const tools = h("div.row",
    h("a.button", { href: address("groups", { topic: name }) }, "Show groups"),
    h("a.button.primary", { href: address("records", { topic: name }) }, "Browse records"),
  );
  return { title: name, trail: [["Topics", "topics"]], tools, draw };
}

function partitionTable(topic) {
  const records = ({ partition }) => link(`Partition ${partition}`, "records", { topic: topic.name, partition });
  return table(topic.rows, (row) => row.partition, [
    ["Partition", records],
    ["State", health],
    ["Leader", (row) => (row.leader === null ? "none" : `node ${row.leader}`), "leader.wide"],
    ["Replicas", (row) => row.replicas.map((node) => replica(row, node))],
    ["Epoch", (row) => row.epoch, "epoch.number.wide"],
    ["First offset", (row) => count(row.start), "number.wide"],
    ["End offset", (row) => count(row.end), "number.wide"],
    ["Size", (row) => bytes(row.size), "number.wide"],
  ]);
}

function replica(row, node) {
  const follows = row.in_sync.includes(node) ? ["", "is in sync"] : ["lacking", "is not in sync"];
  const [style, text] = node === row.leader ? ["leads", "leads"] : follows;
  return h(`span.chip.${style}`, { role: "img", title: `node ${node} ${text}` }, node);
}
