// The consumer groups by lag, and one group with its partitions and members.

import { get, getCalmly } from "./api.js";
import { chart, series, topChart, trend, withPast } from "./charts.js";
import { h, show } from "./dom.js";
import { eventList } from "./events.js";
import { plural, short } from "./format.js";
import {
  button, card, detail, empty, figure, hiddenFigures, link, linkTo, listing, listTable, named, noneSeen, notice,
  offered, onDemand, readerFindings, recordsLink, tiles, wholeTable,
} from "./parts.js";
import { badges, lagOf, outlook, rateOf, ratesChart, TIMES } from "./readers.js";

const TOPICS_NAMED = 3;
const REBALANCES_SHOWN = 6;
const LAG = ["Lag", (row) => h("b", lagOf(row)), "number", "lag"];

const { resetGroup } = onDemand("./group_acts.js");
const { mute } = onDemand("./mute_acts.js");

const lags = (group, at) => series(`lag ${group.name}`).add(at, group.lag);
const commits = (group, at) => rateOf("group", group, "committed", at, group.committed);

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
  return { title: topic ? `Groups of ${topic}` : "Groups", filter: "Filter by name or state", draw };
}

function groupTable(visit, list) {
  const { at_ms } = list;
  const more = (topics) => (topics.length > TOPICS_NAMED ? ` and ${topics.length - TOPICS_NAMED} more` : "");
  return listTable(visit, list, "name", [
    ["Group", linkTo("group"), "name", "name"],
    ["Progress", badges, "name", "rank"],
    ["Topics", ({ topics }) => topics.slice(0, TOPICS_NAMED).join(", ") + more(topics), "name.wide"],
    detail("Members", "members"),
    ["Committed/s", (group) => short(commits(group, at_ms).last), "number.wide"],
    ...TIMES,
    LAG,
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
    const letters = link("Dead letters", "letters", { name, of: "group" }, "button");
    const reset = offered(group.may, ["reset", "Reset offsets", () => resetGroup(group)]);
    const muting = group.may_mute && button("Mute", () => mute({ subject: "group", name }));
    show(tools, group.may.includes("see_letters") && letters, muting, reset);
    const protocol = h("span.muted", `${group.state}, protocol ${group.type}`);
    const none = group.member_count === null ? "You may not see the members." : "No consumer is in this group now.";
    return [
      h("div.stack", readerFindings(group), hiddenFigures(group, "group")),
      tiles(["Lag", lagOf(group), "", badges(group)], ...outlook(group, "record")),
      !group.hidden && h("div.pair",
        chart("Lag", [["records", withPast(lags(group, group.at_ms), "group", name, "lag")]]),
        ratesChart("Records per second", "group", group, { arrived: group.arrived, committed: group.committed }),
      ),
      card("Partitions", partitionTable(visit, group)),
      card("Members", group.members.length ? memberTable(visit, group) : empty(none), protocol),
      events.length > 0 && card("Latest rebalances", eventList(events)),
    ];
  }
  return { title: name, tools, draw };
}

/** Members may share their client id and host, so the instance or the member's id comes first. */
function who({ id, instance, client_id, host }) {
  return [h("div", instance ?? id), h("small", `${client_id} at ${host}`)];
}

function partitionTable(visit, group) {
  // A phone has no room for the member's column.
  const partition = ({ member, ...row }) => [
    recordsLink(row, row.position ?? row.committed ?? 0),
    member && h("div.phone", h("small", member.instance ?? member.id)),
  ];
  return listTable(visit, group, named, [
    ["Partition", partition, "name", "topic,partition"],
    ["Progress", badges, "name", "rank"],
    ["Member", ({ member }) => (member ? who(member) : "–"), "name.wide", "member.id"],
    detail("Committed", "committed"),
    detail("End offset", "end"),
    ...TIMES,
    LAG,
  ]);
}

function memberTable(visit, { members }) {
  return wholeTable(visit, "members", members, "id", [
    ["Member", who, "name", "id"],
    ["Member id", "id", "name.wide.muted"],
    figure("Partitions", "partitions"),
  ]);
}
