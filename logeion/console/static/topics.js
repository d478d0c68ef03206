// The list of topics, and one topic with its partitions.

import { get, getCalmly } from "./api.js";
import { chart, rates, sparkline } from "./charts.js";
import { h, show } from "./dom.js";
import { bytes, count, sentence, short } from "./format.js";
import {
  address, badge, button, card, empty, filter, link, listing, noneSeen, offered, onDemand, pager, PROBLEMS, rowButton,
  table, tiles,
} from "./parts.js";
import { settingsTable } from "./settings.js";

// These settings are shown even if the topic inherits them.
const MAIN_SETTINGS = ["cleanup.policy", "max.message.bytes", "min.insync.replicas", "retention.bytes", "retention.ms"];

const publish = onDemand("./record_acts.js", "publish");
const configureTopic = onDemand("./topic_acts.js", "configureTopic");
const createTopic = onDemand("./topic_acts.js", "createTopic");
const deleteTopic = onDemand("./topic_acts.js", "deleteTopic");
const growTopic = onDemand("./topic_acts.js", "growTopic");
const trimTopic = onDemand("./topic_acts.js", "trimTopic");

const health = ({ problem }) => badge(...(PROBLEMS[problem] ?? ["in sync", "good"]));
const written = (topic, at) => rates(`topic ${topic.name}`, at, topic.written);

export function topicsPage(visit) {
  const actions = h("div.row");
  async function draw() {
    const [list, { may }] = await Promise.all([get("topics", listing(visit)), getCalmly("access")]);
    show(actions, offered(may, ["create_topic", "Create topic", createTopic, "primary"]));
    const none = visit.parameters.match
      ? ["No topic has this in its name."]
      : ["There are no topics yet.", "logeion topic create orders"];
    if (!list.total) return card("", await noneSeen("topics", ...none));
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
  return { title: "Topics", tools: h("div.row", filter(visit, "Filter topics"), actions), draw };
}

export function topicPage(visit) {
  const { name } = visit.parameters;
  const tools = h("div.row");
  let settings;

  async function draw() {
    const topic = await get("topic", { name, ...listing(visit) });
    // The page does not wait for the settings, because it must stay fresh while a node is silent.
    if (topic.may.includes("see_settings")) {
      getCalmly("topic/settings", { name }).catch((error) => ({ error })).then((answer) => (settings = answer));
    }
    show(tools, topicTools(topic));
    return [
      tiles(
        ["Partitions", count(topic.partitions)],
        ["Replicas", topic.replicas],
        ["Offsets", count(topic.records)],
        ["Size of one copy", bytes(topic.size)],
      ),
      card("Partitions", [partitionTable(topic), pager(visit, topic)]),
      chart("Records per second", [["written", written(topic, topic.at_ms)]]),
      topic.may.includes("see_settings") && settings && settingsCard(visit, topic, settings),
    ];
  }
  return { title: name, trail: [["Topics", "topics"]], tools, draw };
}

function topicTools(topic) {
  const { name, may } = topic;
  return [
    may.includes("read") && h("a.button.primary", { href: address("records", { topic: name }) }, "Browse records"),
    h("a.button", { href: address("groups", { topic: name }) }, "Show groups"),
    offered(may,
      ["write", "Publish", () => publish(topic)],
      ["grow", "Grow", () => growTopic(topic)],
      ["trim", "Trim", () => trimTopic(topic), "risky"],
      ["delete", "Delete", () => deleteTopic(topic), "risky"],
    ),
  ];
}

function settingsCard(visit, { name, may }, { rows, destroying, error }) {
  if (error) return card("Settings", empty(sentence(error.message)));
  const all = visit.parameters.settings === "all";
  const shown = rows.filter((row) => all || row.source === "topic" || MAIN_SETTINGS.includes(row.name));
  const change = (row) =>
    !row.read_only && rowButton("Change", row.name, () => configureTopic(name, row, destroying.includes(row.name)));
  const toggle = () => visit.change({ settings: all ? "" : "all" });
  const more = button(all ? "Show fewer" : `Show all ${rows.length}`, toggle, "link");
  return card("Settings", settingsTable(shown, "topic", may.includes("configure") && change), more);
}

function partitionTable(topic) {
  const records = ({ partition }) => (topic.may.includes("read")
    ? link(`Partition ${partition}`, "records", { topic: topic.name, partition })
    : `Partition ${partition}`);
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
