// Transactional ids, and the partitions in which an open transaction holds consumers back.

import { get } from "./api.js";
import { h } from "./dom.js";
import { count, duration } from "./format.js";
import { badge, card, filter, link, listing, noneSeen, notice, pager, table } from "./parts.js";

export function transactionsPage(visit) {
  async function draw() {
    const list = await get("transactions", listing(visit));
    const none = visit.parameters.match ? "No transactional id has this in it." : "No producer uses transactions.";
    const hangs = list.partitions.some((row) => row.hanging);
    return [
      hangs && notice("bad", "A transaction hangs. To end it, see", h("code", "logeion transaction abort --help")),
      !list.complete && notice("warn", "The list is not complete: a node does not answer, or there are too many ids."),
      card("Transactional ids", list.total ? [idTable(list), pager(visit, list)] : await noneSeen("ids", none)),
      list.partitions.length > 0 && card("Partitions with open transactions", partitionTable(list.partitions)),
    ];
  }
  return { title: "Transactions", tools: filter(visit, "Filter ids"), draw };
}

function idTable({ rows, at_ms }) {
  const tones = { CompleteCommit: "good", CompleteAbort: "warn", PrepareAbort: "warn" };
  return table(rows, (row) => row.transactional_id, [
    ["Id", (row) => row.transactional_id, "name"],
    ["State", (row) => badge(row.state, tones[row.state])],
    ["Open for", (row) => duration(/^(Ongoing|Prepare)/.test(row.state) ? at_ms - row.started_ms : null), "number"],
    ["Timeout", (row) => duration(row.timeout_ms), "number.wide"],
    ["Producer", (row) => row.producer_id, "number.wide"],
    ["Epoch", (row) => row.producer_epoch, "number.wide"],
  ]);
}

function partitionTable(rows) {
  const named = (row) => `${row.topic}-${row.partition}`;
  const first = ({ topic, partition, last_stable }) => ({ topic, partition, from: "offset", offset: last_stable });
  return table(rows, named, [
    ["Partition", (row) => link(named(row), "records", first(row)), "name"],
    ["State", (row) => (row.hanging ? badge("hanging", "bad") : badge("open"))],
    ["Idle for", (row) => duration(row.idle_ms), "number"],
    ["Last stable offset", (row) => count(row.last_stable), "number.wide"],
    ["Held back", (row) => count(row.held_back), "number.wide"],
  ]);
}
