// Faults on purpose, and a timeline of what followed each.

import { attempt, confirmOrder } from "./acts.js";
import { get, post } from "./api.js";
import { h, show } from "./dom.js";
import { eventList } from "./events.js";
import { moment, sentence } from "./format.js";
import { loadOverview, recordsChart } from "./overview.js";
import { button, card, empty, notice, stateBadge, table } from "./parts.js";

const VERBS = ["Kill", "Pause", "Crash", "Disconnect", "Delay", "Partition"];
const FAULTS_SHOWN = 5;
// How long after a fault's end events still belong to its timeline.
const AFTERMATH_MS = 60_000;

export function chaosPage() {
  const suggestions = h("datalist", { id: "targets" });
  const target = h("input", { type: "search", list: "targets", placeholder: "partition/orders-0", onfocus: suggest });
  const seconds = h("input.narrow", { type: "number", min: 1, max: 3600, value: 10 });

  async function suggest() {
    const { nodes } = await get("tree", { limit: 100 }).catch(() => ({ nodes: [] }));
    show(suggestions, nodes.map((node) => node.actors.map(({ id }) => h("option", { value: `${id}@${node.node}` }))));
  }
  function inject(verb, name) {
    if (!name) return target.focus();
    return confirmOrder("chaos", { verb: verb.toLowerCase(), targets: [name], seconds: Number(seconds.value) });
  }
  const buttons = (verbs, name) => h("div.row", verbs.map((verb) => button(verb, () => inject(verb, name()))));

  async function draw() {
    const [chaos, cluster] = await Promise.all([get("chaos"), loadOverview()]);
    if (!chaos.enabled) return card("", empty("This cluster does not allow faults. The setting is:", "chaos.enabled"));
    const heal = button("Heal all", () => attempt(() => post("chaos", { verb: "heal" })), "primary");
    const nodes = table(cluster.nodes, "node", [
      ["Node", (node) => [h("b", node.node), node.node === cluster.node && h("span.muted.wide", " this page")]],
      ["State", stateBadge],
      ["Fault", (node) => buttons(["Kill", "Pause", "Partition"], () => String(node.node))],
    ]);
    return [
      h("div.pair", card("Nodes", nodes, heal), recordsChart()),
      chaos.active.map((fault) => notice("warn", `In force: ${fault.text}`)),
      card("What followed", await timelines(chaos.history.slice(-FAULTS_SHOWN))),
    ];
  }
  const tools = h("div.card.controls",
    h("label.grow", "Actor, process or node", target, suggestions),
    h("label", "Seconds", seconds),
    buttons(VERBS, () => target.value.trim()),
  );
  return { tools, draw };
}

async function timelines(faults) {
  if (!faults.length) return empty("Cause a fault to see how the cluster deals with it.");
  const { events } = await get("events", { since_ms: faults[0].at_ms, limit: 1000 });
  return faults.map((fault, index) => {
    const end = Math.min(faults[index + 1]?.at_ms ?? Infinity, fault.at_ms + fault.seconds * 1000 + AFTERMATH_MS);
    const followed = events.filter((event) => event.at_ms >= fault.at_ms && event.at_ms < end);
    return h("article", { "data-key": fault.id },
      h("h3", h("time", moment(fault.at_ms)), sentence(fault.text)),
      eventList(followed, { since: fault.at_ms, most: 30 }),
    );
  }).reverse();
}
