// The nodes with their disks, the partitions that move between them, and one node's settings.

import { getCalmly } from "./api.js";
import { h } from "./dom.js";
import { bytes } from "./format.js";
import { card, detail, empty, figure, link, listing, named, pager, table, topicLink, wholeTable } from "./parts.js";
import { settingsTable } from "./settings.js";

const FULL = 0.9;

export function nodesPage(visit) {
  async function draw() {
    const { may } = await getCalmly("access");
    // Without any of these rights, the node's refusal says what is missing.
    const [disks, moves] = await Promise.all([
      (may.includes("see_disks") || !may.includes("see_reassignments")) && getCalmly("disks"),
      may.includes("see_reassignments") && getCalmly("reassignments", listing(visit)),
    ]);
    const none = empty("No partition is being moved. To even out the nodes:", "logeion cluster rebalance");
    return [
      disks && card("Disks", diskTable(visit, disks.rows, may)),
      moves && card("Reassignments", moves.total ? [moveTable(moves.rows), pager(visit, moves)] : none),
    ];
  }
  return { draw };
}

function bar(label, part, whole, tone = "") {
  if (part === null || whole === null) return "–";
  const share = whole ? Math.min(part / whole, 1) : 0;
  const drawn = h(`progress.${tone}`, { value: share, "aria-label": label });
  return h("span.bar", drawn, h("span", `${Math.floor(share * 100)} %`));
}

function diskTable(visit, rows, may) {
  const used = ({ error, total, free }) => (error
    ? h("span.bad", error)
    : bar("Used", total - free, total, 1 - free / total >= FULL ? "bad" : ""));
  const settings = ({ node }) => link("Settings", "node", { node });
  return wholeTable(visit, "disks", rows, (row) => `${row.node} ${row.path}`, [
    ["Node", (row) => h("b", row.node), "", "node"],
    ["Used", used, "name"],
    figure("Free", "free", bytes),
    detail("Size", "total", bytes),
    detail("Logs", "logs", bytes),
    detail("Replicas", "replicas"),
    ["Directory", (row) => row.path ?? "–", "name.wide.muted"],
    ...(may.includes("see_node_settings") ? [[h("span.unseen", "Actions"), settings, "actions"]] : []),
  ]);
}

function moveTable(rows) {
  const chips = (nodes, but) => nodes.filter((node) => !but.includes(node)).map((node) => h("span.chip", node));
  return table(rows, named, [
    ["Partition", topicLink, "name"],
    ["From", (row) => chips(row.replicas, row.adding)],
    ["To", (row) => chips(row.replicas, row.removing)],
    ["Progress", (row) => bar("Copied", row.copied, row.size)],
    detail("Copied", "copied", bytes),
    detail("Size", "size", bytes),
  ]);
}

export function nodePage(visit) {
  const { node } = visit.parameters;
  async function draw() {
    const match = (visit.parameters.match ?? "").toLowerCase();
    const rows = (await getCalmly("node/settings", { node })).rows.filter((row) => row.name.includes(match));
    return card("", rows.length ? settingsTable(rows, "node") : empty("No setting has this in its name."));
  }
  return { title: `Settings of node ${node}`, filter: "Filter settings", draw };
}
