// The consumer groups by lag, and one group with its partitions and members.

import { get, getCalmly } from "./api.js";
import { chart, rates, series, topChart, trend, withPast } from "./charts.js";
import { h, show } from "./dom.js";
import { eventList } from "./events.js";
import { count, duration, plural, short } from "./format.js";
import {
  badge, bold, card, detail, empty, figure, finding, hiddenFigures, linkTo, listing, listTable, named, noneSeen,
  notice, offered, onDemand, recordsLink, tiles, wholeTable,
} from "./parts.js";

// Twice the interval at which clients commit by default.
const RATE_MS = 10_000;
const TOPICS_NAMED = 3;
const REBALANCES_SHOWN = 6;
const TONES = { caught_up: "good", no_consumer: "warn" };

const { resetGroup } = onDemand("./group_acts.js");

const lags = (group, at) => series(`lag ${group.name}`).add(at, group.lag);
const commits = (group, at) => rates(`committed ${group.name}`, at, group.committed, RATE_MS);

const age = (ms) => duration(ms || null);

/** The node's verdict on a group, or on one of its partitions. */
function progress({ progress: state, standstill_ms, deleted_unread }) {
  const words = state.replace("_", " ");
  const standstill = `${words}${state === "no_consumer" ? ", stuck" : ""} for ${duration(standstill_ms)}`;
  return [
    standstill_ms ? badge(standstill, "bad") : badge(words, TONES[state]),
    deleted_unread > 0 && badge(`${count(deleted_unread)} deleted unread`, "bad"),
  ];
}

export function groupsPage(visit) {
  const { topic } = visit.parameters;
  async function draw() {
    const list = await get("groups", { topic, ...listing(visit) });
    const warning = !list.complete && notice("warn", "Groups may be missing: a node is starting or does not answer.");
    if (!list.total) return warning || card("", await noneSeen(visit, "group", "There are no consumer groups yet."));
    return [
      warning,
      topChart("Largest lags", list.largest, (group) => withPast(lags(group, list.at_ms), "group", group.name, "lag")),
      card("", groupTable(visit, list)),
      list.left_out > 0 && empty(`Not listed: ${plural(list.left_out, "unused group")}.`, "logeion group ls --all"),
    ];
  }
  return { title: topic ? `Groups of ${topic}` : "Groups", filter: "Filter groups", draw };
}

function groupTable(visit, list) {
  const { at_ms } = list;
  const more = (topics) => (topics.length > TOPICS_NAMED ? ` and ${topics.length - TOPICS_NAMED} more` : "");
  return listTable(visit, list, "name", [
    ["Group", linkTo("group"), "name", "name"],
    ["Progress", progress, "name", "rank"],
    ["Topics", ({ topics }) => topics.slice(0, TOPICS_NAMED).join(", ") + more(topics), "name.wide"],
    detail("Members", "members"),
    ["Committed/s", (group) => short(commits(group, at_ms).last), "number.wide"],
    detail("Oldest unread", "lag_ms", age),
    figure("Lag", "lag", bold),
    trend((group) => lags(group, at_ms)),
  ]);
}

export function groupPage(visit) {
  const { name } = visit.parameters;
  const tools = h("div.row");
  async function draw() {
    const [group, { events }] = await Promise.all([
      get("group", { name, ...listing(visit) }),
      getCalmly("events", { group: name, match: "group.rebalance", limit: REBALANCES_SHOWN })
        .catch(() => ({ events: [] })),
    ]);
    show(tools, offered(group.may, ["reset", "Reset offsets", () => resetGroup(group)]));
    const protocol = h("span.muted", `Protocol: ${group.type}`);
    const none = group.member_count === null ? "You may not see the members." : "No consumer is in this group now.";
    return [
      h("div.stack", group.attention.map((row) => finding(row)), hiddenFigures(group, "group")),
      tiles(
        ["Lag", count(group.lag)],
        ["Membership", group.state],
        ["Members", count(group.member_count)],
        ["Oldest unread", age(group.lag_ms)],
      ),
      !group.hidden && h("div.pair",
        chart("Lag", [["records", withPast(lags(group, group.at_ms), "group", name, "lag")]]),
        chart("Records per second", [["committed", commits(group, group.at_ms)]]),
      ),
      card("Partitions", partitionTable(visit, group)),
      card("Members", group.members.length ? memberTable(visit, group) : empty(none), protocol),
      events.length > 0 && card("Latest rebalances", eventList(events)),
    ];
  }
  return { title: name, tools, draw };
}

function partitionTable(visit, group) {
  return listTable(visit, group, named, [
    ["Partition", (row) => recordsLink(row, row.position ?? row.committed ?? 0), "name", "topic,partition"],
    ["Progress", progress, "name", "rank"],
    ["Member", ({ member }) => (member ? `${member.client_id} at ${member.host}` : "–"), "name.wide", "member.client_id"],
    detail("Committed", "committed"),
    detail("End offset", "end"),
    detail("Oldest unread", "lag_ms", age),
    figure("Lag", "lag", bold),
  ]);
}

function memberTable(visit, { members }) {
  return wholeTable(visit, "members", members, "id", [
    ["Client", "client_id", "name"],
    ["Host", "host"],
    ["Member id", "id", "name.wide.muted"],
    figure("Partitions", "partitions"),
  ]);
}
