// The tree of actors of every node, and what an operator can do to one actor.

import { get } from "./api.js";
import { h } from "./dom.js";
import { bytes, count, duration, moment, plural } from "./format.js";
import { bold, button, card, detail, empty, figure, notice, onDemand, stateBadge, table } from "./parts.js";

const ACTORS_OF_A_NODE = 40;
const RESTARTED_SHOWN = 5;

const { attempt, confirmOrder } = onDemand("./acts.js");
const { openDialog } = onDemand("./dialogs.js");

const target = (actor) => `${actor.id}@${actor.node}`;
const opener = (actor) => button(actor.id, () => openActor(actor), "link");

export function actorsPage(visit) {
  async function draw() {
    const { nodes } = await get("tree", { match: visit.parameters.match, limit: ACTORS_OF_A_NODE });
    const failed = nodes.flatMap((node) => node.actors).filter((actor) => actor.restarts && actor.last_error);
    failed.sort((left, right) => right.restarts - left.restarts);
    return [failed.length > 0 && card("Most restarts", failedTable(failed)), nodes.map(nodeCard)];
  }
  return { filter: "Filter actors", draw };
}

function failedTable(actors) {
  return table(actors.slice(0, RESTARTED_SHOWN), target, [
    ["Actor", opener, "name"],
    ["Node", "node", "number"],
    figure("Restarts", "restarts", bold),
    ["Last error", "last_error", "name.wide"],
    detail("At", "last_error_ms", moment),
  ]);
}

/** Each actor after its parent, with its depth. */
function inOrder(actors) {
  const ids = new Set(actors.map((actor) => actor.id));
  const below = (parent, depth) => actors
    .filter((actor) => (ids.has(actor.parent) ? actor.parent : null) === parent)
    .flatMap((actor) => [{ ...actor, depth }, ...below(actor.id, depth + 1)]);
  return below(null, 0);
}

function nodeCard(node) {
  const tree = table(inOrder(node.actors), target, [
    ["Actor", (actor) => h(`div.depth${actor.depth}`, opener(actor), h("span.muted", ` ${actor.cause}`)), "name.tree"],
    ["State", stateBadge],
    ["Epoch", "epoch", "number.wide"],
    ["Restarts", (actor) => h(actor.restarts ? "b" : "span.muted", count(actor.restarts)), "number"],
    ["Waiting", (actor) => h(actor.waiting ? "b" : "span.muted", count(actor.waiting)), "number.wide"],
    ["In handlers", (actor) => duration(actor.handler_s * 1000), "number.wide"],
    ["Memory", (actor) => actor.memory && bytes(actor.memory), "number.wide"],
  ]);
  const omitted = node.omitted > 0 && h("div.pager", `Use the filter to find ${plural(node.omitted, "more actor")}.`);
  return card(`Node ${node.node}`, node.actors.length ? [tree, omitted] : empty(node.error), stateBadge(node));
}

function openActor(actor) {
  const targets = [target(actor)];
  const act = (text) => button(text, () => confirmOrder("actor", { verb: text.toLowerCase(), targets }));
  async function openLog() {
    const { lines } = await get("actor/log", { target: target(actor) });
    const text = lines.map((line) => `${moment(line.at_us / 1000)} ${line.kind} ${line.text}`).join("\n");
    openDialog(`Log of ${actor.id}`, text ? h("pre", text) : empty("The actor has logged nothing lately."));
  }
  const process = actor.pid ? ` in process ${actor.pid}` : "";
  openDialog(actor.id,
    h("p", stateBadge(actor), ` on node ${actor.node}${process}, after ${plural(actor.restarts, "restart")}`),
    actor.last_error && notice("warn", `${moment(actor.last_error_ms)}: ${actor.last_error}`),
    h("div.row",
      button("Show log", () => attempt(openLog)),
      ["Restart", actor.state === "paused" ? "Resume" : "Pause", "Kill"].map(act),
    ),
  );
}
