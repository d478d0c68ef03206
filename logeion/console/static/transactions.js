// Transactional ids, and the partitions in which an open transaction holds consumers back.

import { get } from "./api.js";
import { h } from "./dom.js";
import { duration } from "./format.js";
import {
  badge, card, detail, figure, listing, listTable, named, noneSeen, notice, recordsLink, wholeTable,
} from "./parts.js";

export function transactionsPage(visit) {
  async function draw() {
    const list = await get("transactions", listing(visit));
    const none = "No producer uses transactions.";
    const hangs = list.partitions.some((row) => row.hanging);
    return [
      hangs && notice("bad", "A transaction hangs. To end it, see", h("code", "logeion transaction abort --help")),
      !list.complete && notice("warn", "The list is not complete: a node does not answer, or there are too many ids."),
      card("Transactional ids", list.total ? idTable(visit, list) : await noneSeen(visit, "id", none)),
      list.partitions.length > 0 && card("Partitions with open transactions", partitionTable(visit, list.partitions)),
    ];
  }
  return { filter: "Filter ids", draw };
}

function idTable(visit, list) {
  const openFor = (row) => duration(/^(Ongoing|Prepare)/.test(row.state) ? list.at_ms - row.started_ms : null);
  const tones = { CompleteCommit: "good", CompleteAbort: "warn", PrepareAbort: "warn" };
  return listTable(visit, list, "transactional_id", [
    ["Id", "transactional_id", "name"],
    ["State", (row) => badge(row.state, tones[row.state]), "", "state"],
    ["Open for", openFor, "number", "rank"],
    detail("Timeout", "timeout_ms", duration),
    ["Producer", "producer_id", "number.wide"],
    ["Epoch", "producer_epoch", "number.wide"],
  ]);
}

function partitionTable(visit, rows) {
  return wholeTable(visit, "partitions", rows, named, [
    ["Partition", (row) => recordsLink(row, row.last_stable, false), "name", "topic,partition"],
    ["State", (row) => (row.hanging ? badge("hanging", "bad") : badge("open"))],
    figure("Idle for", "idle_ms", duration),
    detail("Last stable offset", "last_stable"),
    detail("Held back", "held_back"),
  ]);
}
