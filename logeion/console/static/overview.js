// The first page: health, traffic, nodes and the latest events.

import { get } from "./api.js";
import { chart, series } from "./charts.js";
import { h } from "./dom.js";
import { eventList } from "./events.js";
import { bytes, count, plural, short } from "./format.js";
import {
  badge, card, detail, empty, figure, link, notice, PROBLEMS, stateBadge, table, tiles, topicLink,
} from "./parts.js";

const STALLED = ["stalled by a leader that does not answer or cannot write", "bad"];
const MEANINGS = {
  fenced: "It is down, cut off or still starting, and leads nothing.",
  unreachable: "It does not answer the node that serves this page.",
  stopping: "It hands its partitions to other nodes.",
};

/** Asks for the overview, and feeds the charts of traffic. The header does so on every page. */
export async function loadOverview() {
  const cluster = await get("overview");
  for (const counter of ["records_in", "bytes_in", "bytes_out"]) {
    const known = cluster.nodes
      .map((node) => series(`${counter} ${node.node}`).add(cluster.at_ms, node[counter]).rate())
      .filter((rate) => rate !== null);
    series(counter).add(cluster.at_ms, known.length ? known.reduce((sum, rate) => sum + rate) : null);
  }
  return cluster;
}

export function healthBadge(cluster) {
  if (cluster.healthy) return badge("Healthy", "good");
  if (cluster.losses.length) return badge("Data lost", "bad");
  const outage =
    cluster.controller === null || cluster.offline.total || cluster.stalled.total || cluster.under_min_isr.total;
  return outage ? badge("Outage", "bad") : badge("Degraded", "warn");
}

export function recordsChart() {
  return chart("Records per second", [["produced", series("records_in")]]);
}

export function overviewPage() {
  async function draw() {
    const [cluster, { events }] = await Promise.all([loadOverview(), get("events", { limit: 60 })]);
    const running = cluster.nodes.filter((node) => node.state === "running").length;
    const lacking = cluster.under_replicated.total;
    const [{ host, port } = {}] = cluster.nodes;
    const command = `echo hello | logeion produce -b ${host}:${port} greetings`;
    const traffic = [["produced", series("bytes_in")], ["fetched", series("bytes_out")]];
    return [
      h("div.stack", problems(cluster)),
      tiles(
        ["Nodes running", `${running} of ${cluster.nodes.length}`, running < cluster.nodes.length && "bad"],
        [cluster.hidden ? "Your topics" : "Topics", count(cluster.topics)],
        [cluster.hidden ? "Your partitions" : "Partitions", count(cluster.partitions)],
        ["Under-replicated", count(cluster.hidden ? lacking || null : lacking), lacking && "warn"],
      ),
      cluster.topics || cluster.hidden
        ? h("div.pair", recordsChart(), chart("Bytes per second", traffic, bytes))
        : card("", empty("This cluster has no topics yet. Produce a first record:", command)),
      card("Nodes", nodeTable(cluster)),
      card("Latest events", eventList(events, { most: 6 }), link("All events", "events")),
    ];
  }
  return { draw };
}

function problems(cluster) {
  const away = cluster.nodes.filter((node) => node.state !== "running");
  const partitions = Object.entries({ stalled: STALLED, ...PROBLEMS }).map(([name, [text, tone]]) => {
    const { total, rows } = cluster[name];
    const links = rows.map(topicLink);
    const more = total > rows.length && link(`and ${count(total - rows.length)} more`, "topics");
    const verb = total === 1 ? "is" : "are";
    const progress = name === "reassigning" && link("Show the progress", "nodes");
    return total > 0 && notice(tone, `${plural(total, "partition")} ${verb} ${text}:`, links, more, progress);
  });
  return [
    cluster.controller === null && notice("bad", "The metadata quorum has no leader. This page may be out of date."),
    cluster.losses.map((loss) => notice("bad", `${loss}. To clear this: logeion cluster losses --acknowledge`)),
    away.map((node) => notice("bad", `Node ${node.node} is ${node.state}. ${MEANINGS[node.state]}`)),
    partitions,
    cluster.tiering.map((problem) => notice("warn", problem)),
    cluster.mirror_stops > 0
      ? notice("bad", `The copy of ${plural(cluster.mirror_stops, "partition")} has stopped:`, link("Mirrors", "mirrors"))
      : cluster.mirror_problems.map((problem) => notice("warn", problem, link("Mirrors", "mirrors"))),
    cluster.set_aside.map((text) => notice("plain", text)),
    cluster.hidden && notice("plain", "Health and counts cover only the topics that you may describe."),
  ];
}

function nodeTable(cluster) {
  const role = (node) => node.node === cluster.controller && h("span.muted.wide", " controller");
  return table(cluster.nodes, "node", [
    ["Node", (node) => [h("b", node.node), role(node)]],
    ["State", stateBadge],
    ["Address", (node) => `${node.host}:${node.port}${node.rack ? ` in ${node.rack}` : ""}`, "wide"],
    figure("Leads", "leads"),
    detail("Replicas", "replicas"),
    detail("Connections", "connections"),
    ["Records/s", (node) => short(series(`records_in ${node.node}`).rate()), "number"],
  ]);
}
