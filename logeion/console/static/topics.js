// The list of topics, and one topic with its partitions.

import { get, getCalmly } from "./api.js";
import { chart, rates, trend } from "./charts.js";
import { h, show } from "./dom.js";
import { bytes, count, duration, sentence, short } from "./format.js";
import {
  badge, button, card, detail, empty, figure, filter, link, linkTo, listing, noneSeen, offered, onDemand, pager,
  PROBLEMS, rowButton, table, tiles,
} from "./parts.js";
import { settingsTable } from "./settings.js";

// These settings are shown even if the topic inherits them.
const MAIN_SETTINGS = ["cleanup.policy", "max.message.bytes", "min.insync.replicas", "retention.bytes", "retention.ms"];

const { publish } = onDemand("./record_acts.js");
const { configureTopic, createTopic, deleteTopic, growTopic, trimTopic } = onDemand("./topic_acts.js");

const health = ({ problem }) => badge(...(PROBLEMS[problem] ?? ["in sync", "good"]));
const written = (topic, at) => rates(`topic ${topic.name}`, at, topic.written);

export function topicsPage(visit) {
  const actions = h("div.row");
  async function draw() {
    const [list, { may }] = await Promise.all([get("topics", listing(visit)), getCalmly("access")]);
    show(actions, offered(may, ["create_topic", "Create topic", createTopic, "primary"]));
    if (!list.total) {
      return card("", await noneSeen(visit, "topic", "There are no topics yet.", "logeion topic create orders"));
    }
    const rows = table(list.rows, "name", [
      ["Topic", linkTo("topic"), "name"],
      ["State", health],
      detail("Partitions", "partitions"),
      ["Replicas", "replicas", "number.wide"],
      ["Leaders", (topic) => topic.leaders.map((node) => h("span.chip", node)), "wide"],
      figure("Offsets", "records"),
      detail("Size", "size", bytes),
      ["Records/s", (topic) => short(written(topic, list.at_ms).last), "number.wide"],
      trend((topic) => written(topic, list.at_ms)),
    ]);
    return card("", [rows, pager(visit, list)]);
  }
  return { tools: h("div.row", filter(visit, "Filter topics"), actions), draw };
}

export function topicPage(visit) {
  const { name } = visit.parameters;
  const tools = h("div.row");
  let settings;
  let producers;

  async function draw() {
    const topic = await get("topic", { name, ...listing(visit) });
    // The page does not wait for settings or producers, because it must stay fresh while a node is silent.
    if (topic.may.includes("see_settings")) {
      getCalmly("topic/settings", { name }).catch((error) => ({ error })).then((answer) => (settings = answer));
    }
    getCalmly("access")
      .then(({ may }) => may.includes("see_users") && getCalmly("topic/producers", { name }))
      .catch((error) => ({ error }))
      .then((answer) => (producers = answer));
    show(tools, topicTools(topic));
    return [
      tiles(
        ["Partitions", count(topic.partitions)],
        ["Replicas", topic.replicas],
        ["Offsets", count(topic.records)],
        [topic.tiered ? "Local size" : "Size of one copy", bytes(topic.size)],
        ...(topic.tiered ? [["Remote size", bytes(topic.remote_size)]] : []),
      ),
      card("Partitions", [partitionTable(topic), pager(visit, topic)]),
      chart("Records per second", [["written", written(topic, topic.at_ms)]]),
      producers && producersCard(producers),
      topic.may.includes("see_settings") && settings && settingsCard(visit, topic, settings),
    ];
  }
  return { title: name, tools, draw };
}

function topicTools(topic) {
  const { name, may } = topic;
  return [
    may.includes("read") && link("Browse records", "records", { topic: name }, "button.primary"),
    link("Show groups", "groups", { topic: name }, "button"),
    offered(may,
      ["write", "Publish", () => publish(topic)],
      ["grow", "Grow", () => growTopic(topic)],
      ["trim", "Trim", () => trimTopic(topic), "risky"],
      ["delete", "Delete", () => deleteTopic(topic), "risky"],
    ),
  ];
}

function producersCard({ rows, more, problems, error }) {
  if (error) return card("Producers", empty(sentence(error.message)));
  const listed = table(rows, (row) => JSON.stringify([row.client_id, row.user, row.host]), [
    ["Client id", (row) => row.client_id || "–", "name"],
    ["User", "user", "wide"],
    ["Host", "host"],
    figure("Records/s", "records_per_s", short),
    detail("Bytes/s", "bytes_per_s", bytes),
    detail("Records written", "records"),
    detail("Last write", "idle_ms", (ms) => `${duration(ms)} ago`),
  ]);
  return card("Producers", [
    rows.length ? listed : empty("No producer is known from the last hour."),
    more && h("div.pager", "There are more producers than the list holds."),
    problems.map((problem) => h("div.pager", `Producers may be missing: ${problem}.`)),
  ]);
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
  return table(topic.rows, "partition", [
    ["Partition", records],
    ["State", health],
    ["Leader", (row) => (row.leader === null ? "none" : `node ${row.leader}`), "leader.wide"],
    ["Replicas", (row) => row.replicas.map((node) => replica(row, node))],
    ["Epoch", "epoch", "epoch.number.wide"],
    detail("First offset", "start"),
    detail("End offset", "end"),
    detail("Size", "size", bytes),
    ...(topic.tiered ? [detail("Remote", "remote_size", bytes), detail("To upload", "upload_lag", bytes)] : []),
  ]);
}

function replica(row, node) {
  const follows = row.in_sync.includes(node) ? ["", "is in sync"] : ["lacking", "is not in sync"];
  const [style, text] = node === row.leader ? ["leads", "leads"] : follows;
  return h(`span.chip.${style}`, { role: "img", title: `node ${node} ${text}` }, node);
}
