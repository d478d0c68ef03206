// The first page: what needs attention, traffic, nodes and the latest events.

import { get, getCalmly, keptToken } from "./api.js";
import { chart, series, withPast } from "./charts.js";
import { h } from "./dom.js";
import { eventList } from "./events.js";
import { bytes, count, plural, short } from "./format.js";
import {
  badge, card, detail, empty, figure, finding, link, nextCommand, notice, PROBLEMS, stateBadge, tiles, topicLink,
  wholeTable,
} from "./parts.js";

const STALLED = ["stalled by a leader that does not answer or cannot write", "bad"];
const HEALTH = "logeion cluster health";
// The first findings are shown whole, and the next ones by their titles.
const FINDINGS_WHOLE = 8;
const FINDINGS_SHOWN = 30;
const FINDINGS_MAX = 1_000;
// The page waits this long for the findings. A silent node delays them by seconds.
const FINDINGS_MS = 150;
const MEANINGS = {
  fenced: "It is down, cut off or still starting, and leads nothing.",
  unreachable: "It does not answer the node that serves this page.",
  stopping: "It hands its partitions to other nodes.",
};

let lastFindings = {};
// A question about traffic that the user may not see would be logged as a denial.
let seesTraffic = false;

/** The findings about groups and queues; the last ones of this login while an answer is late. */
async function loadFindings() {
  const token = keptToken();
  const asked = getCalmly("attention", { limit: FINDINGS_SHOWN })
    .catch(() => ({ rows: [], total: 0, complete: false }))
    .then((answer) => (lastFindings = { token, answer }));
  await Promise.race([asked, new Promise((resolve) => setTimeout(resolve, FINDINGS_MS))]);
  return lastFindings.token === token ? lastFindings.answer : { rows: [], total: 0, late: true };
}

/** Asks for the overview, and feeds the charts of traffic. The header does so on every page. */
export async function loadOverview() {
  const [cluster, attention] = await Promise.all([get("overview"), loadFindings()]);
  seesTraffic = cluster.nodes.some((node) => node.records_in !== null);
  for (const counter of ["records_in", "bytes_in", "bytes_out"]) {
    const known = cluster.nodes
      .map((node) => series(`${counter} ${node.node}`).add(cluster.at_ms, node[counter]).rate())
      .filter((rate) => rate !== null);
    series(counter).add(cluster.at_ms, known.length ? known.reduce((sum, rate) => sum + rate) : null);
  }
  return { ...cluster, attention };
}

/** The header's badges. "Healthy" says that all readers are known, and that none has a finding. */
export function healthBadge(cluster) {
  const { rows, total, complete, settling } = cluster.attention;
  const tone = rows.some(({ level }) => level === "error") ? "bad" : "warn";
  const findings = total > 0 && link(plural(total, "finding"), "", {}, `badge.${tone}`);
  if (cluster.healthy) return findings || (complete && !settling ? badge("Healthy", "good") : badge("Readers unknown"));
  return [troubleBadge(cluster), findings];
}

function troubleBadge(cluster) {
  if (cluster.losses.length) return badge("Data lost", "bad");
  const outage =
    cluster.controller === null || cluster.offline.total || cluster.stalled.total || cluster.under_min_isr.total;
  return outage ? badge("Outage", "bad") : badge("Degraded", "warn");
}

const counted = (counter) => (seesTraffic ? withPast(series(counter), "cluster", "", counter) : series(counter));

/** Without `lineOf`, it has only the last minutes, in which a short fault shows. */
export function recordsChart(lineOf = series) {
  return chart("Records per second", [["produced", lineOf("records_in")]]);
}

export function overviewPage(visit) {
  async function draw() {
    const all = visit.parameters.findings === "all" && getCalmly("attention", { limit: FINDINGS_MAX });
    const [cluster, { events }, attention] = await Promise.all([loadOverview(), get("events", { limit: 60 }), all]);
    cluster.attention = attention || cluster.attention;
    const running = cluster.nodes.filter((node) => node.state === "running").length;
    const lacking = cluster.under_replicated.total;
    const [{ host, port } = {}] = cluster.nodes;
    const command = `echo hello | logeion produce -b ${host}:${port} greetings`;
    const traffic = [["produced", counted("bytes_in")], ["fetched", counted("bytes_out")]];
    return [
      h("div.stack", problems(cluster, Boolean(attention))),
      tiles(
        ["Nodes running", `${running} of ${cluster.nodes.length}`, running < cluster.nodes.length && "bad"],
        [cluster.hidden ? "Your topics" : "Topics", count(cluster.topics)],
        [cluster.hidden ? "Your partitions" : "Partitions", count(cluster.partitions)],
        ["Under-replicated", count(cluster.hidden ? lacking || null : lacking), lacking && "warn"],
      ),
      cluster.topics || cluster.hidden
        ? h("div.pair", recordsChart(counted), chart("Bytes per second", traffic, bytes))
        : card("", empty("This cluster has no topics yet. Produce a first record:", command)),
      card("Nodes", nodeTable(visit, cluster)),
      card("Latest events", eventList(events, { most: 6 }), link("All events", "events")),
    ];
  }
  return { draw };
}

/** Errors come first, then warnings. Within each, nodes come before the readers that depend on them. */
function problems(cluster, showsAll) {
  const away = cluster.nodes.filter((node) => node.state !== "running");
  const partitions = Object.entries({ stalled: STALLED, ...PROBLEMS }).map(([name, [text, tone]]) => {
    const { total, rows } = cluster[name];
    const links = rows.map(topicLink);
    const more = total > rows.length && link(`and ${count(total - rows.length)} more`, "topics");
    const verb = total === 1 ? "is" : "are";
    const progress = name === "reassigning" ? link("Show the progress", "nodes") : nextCommand(HEALTH);
    return total > 0 && notice(tone, `${plural(total, "partition")} ${verb} ${text}:`, links, more, progress);
  });
  const { rows, total, complete, settling, late } = cluster.attention;
  const whole = showsAll ? rows.length : FINDINGS_WHOLE;
  const rank = (shown) => ["bad", "warn", "plain"].findIndex((tone) => shown.classList.contains(tone));
  const outage = (text) => notice("bad", text, nextCommand(HEALTH));
  const full = cluster.nodes.filter((node) => node.disk_full);
  return [
    cluster.controller === null && outage("The metadata quorum has no leader. This page may be out of date."),
    cluster.losses.map((loss) => notice("bad", `${loss}. To clear this: logeion cluster losses --acknowledge`)),
    away.map((node) => outage(`Node ${node.node} is ${node.state}. ${MEANINGS[node.state]}`)),
    cluster.unreachable.map(outage),
    full.map((node) => outage(`The disk of node ${node.node} is full. It refuses new records.`)),
    partitions,
    rows.slice(0, whole).map((row) => finding(row, row.reader)),
    furtherFindings(rows.slice(whole), total - whole),
    settling && notice("plain", "A coordinator has just moved. Some findings may be missing for a minute."),
    !complete && !late &&
      notice("plain", "The state of some groups is unknown: their node is starting or does not answer."),
    cluster.tiering.map((problem) => notice("warn", problem, nextCommand(HEALTH))),
    cluster.mirror_stops > 0
      ? notice("bad", `The copy of ${plural(cluster.mirror_stops, "partition")} has stopped:`, link("Mirrors", "mirrors"))
      : cluster.mirror_problems.map((problem) => notice("warn", problem, link("Mirrors", "mirrors"))),
    cluster.set_aside.map((text) => notice("plain", text)),
    cluster.hidden && notice("plain", "Health and counts cover only the topics that you may describe."),
  ].flat().filter(Boolean).sort((left, right) => rank(left) - rank(right));
}

/** One notice for the titles of the errors, and one for those of the warnings. The last one leads to all findings. */
function furtherFindings(rows, total) {
  const titles = (wanted) =>
    rows.filter(({ level }) => level === wanted).map(({ title, reader, name }) => link(title, reader, { name }));
  const [errors, warnings] = [titles("error"), titles("warning")];
  const all = total > 0 && h("span.next", link(`Show ${plural(total, "more finding")} in full`, "", { findings: "all" }));
  if (errors.length && !warnings.length) return [notice("bad.titles", errors, all)];
  return [errors.length > 0 && notice("bad.titles", errors), all && notice("warn.titles", warnings, all)];
}

function nodeTable(visit, cluster) {
  const rows = cluster.nodes.map((node) => ({ ...node, rate: series(`records_in ${node.node}`).rate() }));
  const role = (node) => node.node === cluster.controller && h("span.muted.wide", " controller");
  return wholeTable(visit, "nodes", rows, "node", [
    ["Node", (node) => [h("b", node.node), role(node)], "", "node"],
    ["State", stateBadge, "", "state"],
    ["Address", (node) => `${node.host}:${node.port}${node.rack ? ` in ${node.rack}` : ""}`, "wide"],
    figure("Leads", "leads"),
    detail("Replicas", "replicas"),
    detail("Connections", "connections"),
    figure("Records/s", "rate", short),
  ]);
}
