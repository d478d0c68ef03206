// The consumer groups by lag, and one group with its partitions and members.

import { get } from "./api.js";
import { chart, rates, series, topChart, trend } from "./charts.js";
import { h, show } from "./dom.js";
import { count, duration, short } from "./format.js";
import {
  badge, bold, card, detail, empty, figure, hiddenFigures, linkTo, listing, named, noneSeen, notice, offered, onDemand,
  pager, recordsLink, table, tiles,
} from "./parts.js";

// Twice the interval at which clients commit by default.
const STUCK_MS = 10_000;
const TOPICS_NAMED = 3;

const { resetGroup } = onDemand("./group_acts.js");

const lags = (group, at) => series(`lag ${group.name}`).add(at, group.lag);
const commits = (group, at) => rates(`committed ${group.name}`, at, group.committed, STUCK_MS);

/** Whether a group, or its reader of one partition, gets on. `hasMember` is null if the members are hidden. */
function progress(name, { lag, committed, worst = lag, hidden }, hasMember, at) {
  const behind = series(`lag ${name}`).add(at, lag).heldFor((value) => value > 0);
  const still = series(`committed ${name}`).add(at, committed).heldFor((value) => value === committed);
  // A lag of 1 may be the marker at the end of a transaction, which consumers need not commit.
  const stuck = worst > 1 ? Math.min(behind, still) : 0;
  if (lag === null) return badge(committed === null && !hidden ? "no commit" : "unknown");
  if (lag === 0) return badge("caught up", "good");
  if (hasMember === null) return badge("unknown");
  if (!hasMember) return badge("no member", "warn");
  return stuck >= STUCK_MS ? badge(`stuck for ${duration(stuck)}`, "bad") : badge("active");
}

export function groupsPage(visit) {
  const { topic } = visit.parameters;
  async function draw() {
    const list = await get("groups", { topic, ...listing(visit) });
    const warning = !list.complete && notice("warn", "Groups may be missing, because a node does not answer.");
    if (!list.total) return warning || card("", await noneSeen(visit, "group", "There are no consumer groups yet."));
    return [
      warning,
      topChart("Largest lags", list, (group) => lags(group, list.at_ms)),
      card("", [groupTable(list), pager(visit, list)]),
    ];
  }
  return { title: topic ? `Groups of ${topic}` : "Groups", filter: "Filter groups", draw };
}

function groupTable({ rows, at_ms }) {
  const more = (topics) => (topics.length > TOPICS_NAMED ? ` and ${topics.length - TOPICS_NAMED} more` : "");
  return table(rows, "name", [
    ["Group", linkTo("group"), "name"],
    ["Progress", (group) => progress(group.name, group, group.members !== 0, at_ms)],
    ["Topics", ({ topics }) => topics.slice(0, TOPICS_NAMED).join(", ") + more(topics), "name.wide"],
    detail("Members", "members"),
    ["Committed/s", (group) => short(commits(group, at_ms).last), "number.wide"],
    figure("Lag", "lag", bold),
    trend((group) => lags(group, at_ms)),
  ]);
}

export function groupPage(visit) {
  const { name } = visit.parameters;
  const tools = h("div.row");
  async function draw() {
    const group = await get("group", { name, ...listing(visit) });
    show(tools, offered(group.may, ["reset", "Reset offsets", () => resetGroup(group)]));
    const none = group.member_count === null ? "You may not see the members." : "No consumer is in this group now.";
    return [
      hiddenFigures(group, "group"),
      tiles(
        ["Lag", count(group.lag)],
        ["State", group.state],
        ["Members", count(group.member_count)],
        ["Protocol", group.type],
      ),
      !group.hidden && h("div.pair",
        chart("Lag", [["records", lags(group, group.at_ms)]]),
        chart("Records per second", [["committed", commits(group, group.at_ms)]]),
      ),
      card("Partitions", [partitionTable(group), pager(visit, group)]),
      card("Members", group.members.length ? memberTable(group) : empty(none)),
    ];
  }
  return { title: name, tools, draw };
}

function partitionTable(group) {
  const hasMember = (row) => (group.member_count === null ? null : row.member !== null);
  return table(group.rows, named, [
    ["Partition", (row) => recordsLink(row, row.committed ?? 0), "name"],
    ["Progress", (row) => progress(`${group.name}\n${named(row)}`, row, hasMember(row), group.at_ms)],
    ["Member", ({ member }) => (member ? `${member.client_id} at ${member.host}` : "–"), "name.wide"],
    detail("Committed", "committed"),
    detail("End offset", "end"),
    figure("Lag", "lag", bold),
  ]);
}

function memberTable({ members }) {
  return table(members, "id", [
    ["Client", "client_id", "name"],
    ["Host", "host"],
    ["Member id", "id", "name.wide.muted"],
    figure("Partitions", "partitions"),
  ]);
}
