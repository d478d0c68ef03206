// The list of topics, and one topic with its partitions.

import { get, getCalmly } from "./api.js";
import { chart, rates, trend, withPast } from "./charts.js";
import { h, show } from "./dom.js";
import { bytes, count, duration, sentence, short } from "./format.js";
import {
  badge, button, card, detail, empty, figure, filter, link, linkTo, listing, listTable, noneSeen, offered, onDemand,
  PROBLEMS, rowButton, tiles, wholeTable,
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
    return card("", listTable(visit, list, "name", [
      ["Topic", linkTo("topic"), "name", "name"],
      ["State", health, "", "rank"],
      detail("Partitions", "partitions"),
      ["Replicas", "replicas", "number.wide"],
      ["Leaders", (topic) => topic.leaders.map((node) => h("span.chip", node)), "wide"],
      figure("Offsets", "records"),
      detail("Size", "size", bytes),
      ["Records/s", (topic) => short(written(topic, list.at_ms).last ?? topic.written_per_s), "number.wide",
        "written_per_s"],
      trend((topic) => written(topic, list.at_ms)),
    ]));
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
      card("Partitions", partitionTable(visit, topic)),
      chart("Records per second", [["written", withPast(written(topic, topic.at_ms), "topic", name, "written")]]),
      producers && producersCard(visit, producers),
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

function producersCard(visit, { rows, more, problems, error }) {
  if (error) return card("Producers", empty(sentence(error.message)));
  const keyOf = (row) => JSON.stringify([row.client_id, row.user, row.host]);
  const listed = wholeTable(visit, "producers", rows, keyOf, [
    ["Client id", (row) => row.client_id || "–", "name", "client_id"],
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

function settingsCard(visit, { name, may }, { rows, retention, error }) {
  if (error) return card("Settings", empty(sentence(error.message)));
  const all = visit.parameters.settings === "all";
  const shown = rows.filter((row) => all || row.source === "topic" || MAIN_SETTINGS.includes(row.name));
  const change = (row) => !row.read_only && rowButton("Change", row.name, () => configureTopic(name, row));
  const toggle = () => visit.change({ settings: all ? "" : "all" });
  const more = button(all ? "Show fewer" : `Show all ${rows.length}`, toggle, "link");
  return card("Settings", [
    settingsTable(shown, "topic", may.includes("configure") && change),
    h("div.pager", sentence(`retention: ${retention.rule}`)),
  ], more);
}

function partitionTable(visit, topic) {
  const records = ({ partition }) => (topic.may.includes("read")
    ? link(`Partition ${partition}`, "records", { topic: topic.name, partition })
    : `Partition ${partition}`);
  return listTable(visit, topic, "partition", [
    ["Partition", records, "", "partition"],
    ["State", health, "", "rank"],
    ["Leader", (row) => (row.leader === null ? "none" : `node ${row.leader}`), "leader.wide", "leader"],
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
