// The first page: what needs attention, traffic, nodes and the latest events.

import { get, getCalmly, keptToken } from "./api.js";
import { chart, series, withPast } from "./charts.js";
import { h } from "./dom.js";
import { eventList } from "./events.js";
import { bytes, count, duration, plural, short } from "./format.js";
import {
  badge, card, detail, empty, figure, finding, link, mutedLink, named, notice, onDemand, rowButton, stateBadge, table,
  tiles, topicLink, wholeTable,
} from "./parts.js";

const acts = onDemand("./mute_acts.js");
// The first findings are shown whole, and the next ones by their titles.
const FINDINGS_WHOLE = 8;
const FINDINGS_SHOWN = 30;
const FINDINGS_MAX = 1_000;
// The page waits this long for the findings. A silent node delays them by seconds.
const FINDINGS_MS = 150;

let lastFindings = {};
// A question about traffic that the user may not see would be logged as a denial.
let seesTraffic = false;

/** The findings; the last ones of this login while an answer is late. */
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

/** The header's badges. "Healthy" says that all findings are known, and that there is none but muted warnings. */
export function healthBadge({ state, attention: { rows, total, muted_errors, complete, settling } }) {
  const tone = rows.some(({ level }) => level === "error") ? "bad" : "warn";
  const badges = [
    state && badge(state, state === "Degraded" ? "warn" : "bad"),
    total > 0 && link(plural(total, "finding"), "", {}, `badge.${tone}`),
    muted_errors > 0 && link(plural(muted_errors, "muted error"), "", { findings: "muted" }, "badge.warn"),
  ].filter(Boolean);
  if (badges.length) return badges;
  return complete && !settling ? badge("Healthy", "good") : badge("Readers unknown");
}

const counted = (counter) => (seesTraffic ? withPast(series(counter), "cluster", "", counter) : series(counter));

/** Without `lineOf`, it has only the last minutes, in which a short fault shows. */
export function recordsChart(lineOf = series) {
  return chart("Records per second", [["produced", lineOf("records_in")]]);
}

export function overviewPage(visit) {
  if (visit.parameters.findings === "muted") return { title: "Muted", trail: [["Overview", ""]], draw: drawMuted };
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

async function drawMuted() {
  const muted = getCalmly("attention", { muted: true, limit: FINDINGS_MAX });
  const [{ rows }, mutes] = await Promise.all([muted, get("mutes")]);
  const ends = ({ until_ms }) => (until_ms === null ? "never" : `in ${duration(until_ms - mutes.at_ms)}`);
  const unmute = (row) => row.may_mute && rowButton("Unmute", subjectOf(row), () => acts.unmute(row));
  const columns = [["Subject", subjectOf, "name"], ["Ends", ends], ["", unmute, "number"]];
  return [
    h("div.stack", rows.map((row) => finding({ ...row, title: subjectLink(row) }))),
    card("Mutes", mutes.total ? table(mutes.rows, subjectOf, columns) : empty("Nothing is muted.")),
  ];
}

const subjectOf = ({ subject, name }) => `${subject} ${name}`;

function subjectLink({ title, subject, name }) {
  if (subject === "cluster" || subject === "client") return title;
  return subject === "node" ? link(title, "nodes") : link(title, subject === "program" ? "job" : subject, { name });
}

/** The node's list of findings, and what it may lack. */
function problems(cluster, showsAll) {
  const { rows, total, muted = 0, mutes, complete, settling, late } = cluster.attention;
  const whole = showsAll ? rows.length : FINDINGS_WHOLE;
  function show(row) {
    // The overview has the first partitions of some kinds, under the kind's name.
    const links = new Map(cluster[row.kind]?.rows?.map((partition) => [named(partition), topicLink(partition)]));
    const words = links.size ? row.detail.split(/([\w.-]+-\d+)/).map((word) => links.get(word) ?? word) : row.detail;
    const mute = row.may_mute && rowButton("Mute", subjectOf(row), () => acts.mute(row));
    return finding({ ...row, title: subjectLink(row), detail: words }, mute);
  }
  const moving = cluster.reassigning.total;
  return [
    rows.slice(0, whole).map(show),
    furtherFindings(rows.slice(whole), total - whole),
    moving > 0 && notice("plain", `${plural(moving, "partition")} being moved:`, link("Show the progress", "nodes")),
    settling && notice("plain", "A coordinator has just moved. Some findings may be missing for a minute."),
    !complete && !late && notice("plain", "Some findings may be missing: a node is starting or does not answer."),
    cluster.set_aside.map((text) => notice("plain", text)),
    cluster.hidden && notice("plain", "Health and counts cover only the topics that you may describe."),
    mutedLink(muted, mutes),
  ];
}

/** One notice for the titles of the errors, and one for those of the warnings. The last one leads to all findings. */
function furtherFindings(rows, total) {
  const titles = (wanted) =>
    rows.filter(({ level }) => level === wanted).map((row) => h("span", subjectLink(row)));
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
