// One record, in a dialog or on a page of its own.

import { attempt } from "./acts.js";
import { get, getCalmly } from "./api.js";
import { openDialog } from "./dialogs.js";
import { h } from "./dom.js";
import { bytes, indented, moment, plural } from "./format.js";
import { address, badge, button, card, copyButton, link, notice, offered } from "./parts.js";
import { placeOf, sendAgain } from "./record_acts.js";

// A browser needs long to lay out more text than this.
const TEXT_AT_ONCE = 100_000;

export function transactionBadge({ transaction }) {
  return transaction && badge(transaction, transaction === "aborted" ? "warn" : "plain");
}

export function openRecord(place, may) {
  const permalink = link("Open as a page", "record", place, "button");
  return attempt(async () => {
    openDialog(placeOf(place), details(place.topic, await get("record", place), may, permalink));
  });
}

export function recordPage({ parameters: { topic, partition, offset } }) {
  let content, transaction;

  // A record never changes, but its transaction may end.
  async function draw() {
    const isShown = content?.isConnected;
    if (isShown && transaction !== "unstable") return undefined;
    const ask = isShown ? getCalmly : get;
    const asked = [ask("record", { topic, partition, offset }), getCalmly("topic", { name: topic, limit: 1 })];
    const [record, { may }] = await Promise.all(asked);
    if (isShown && record.transaction === transaction) return undefined;
    ({ transaction } = record);
    const committed = transaction && transaction !== "committed" ? "false" : "";
    const onward = link("Read on", "records", { topic, partition, from: "offset", offset, committed }, "button");
    // With a key of its own, a new answer replaces the old one.
    content = h("div.body", { "data-key": performance.now() }, details(topic, record, may, onward));
    return card("", content);
  }
  const trail = [["Topics", "topics"], [topic, "topic", { name: topic }]];
  return { title: `Partition ${partition}, offset ${offset}`, trail, draw, forget: () => (content = undefined) };
}

function details(topic, record, may, further) {
  const place = { topic, partition: record.partition, offset: record.offset };
  const headers = record.headers.map(([name, value]) => `${name}: ${value?.text ?? "null"}${value?.cut ? "…" : ""}`);
  if (record.more_headers) headers.push(`and ${plural(record.more_headers, "more header")}`);
  const tools = h("div.row.record",
    h("span.muted", transactionBadge(record), h("span", moment(record.timestamp))),
    copyButton("Copy link", new URL(address("record", place), location).href, ""),
    further,
    !record.note && offered(may, ["write", "Send again", () => sendAgain(place, record.transaction)]),
  );
  return [
    tools,
    record.note || [whole("Key", record.key), whole("Value", record.value)],
    headers.length > 0 && [h("h3", "Headers"), h("pre", headers.join("\n"))],
  ];
}

function whole(title, part) {
  if (!part) return h("h3", title, h("span.muted", " null"));
  const text = part.text.length < TEXT_AT_ONCE ? indented(part.text) : part.text;
  const block = h("pre", { tabindex: 0 }, text.slice(0, TEXT_AT_ONCE));
  function showAll(event) {
    block.textContent = text;
    event.target.remove();
  }
  const rest = text.length > TEXT_AT_ONCE && button("Show the rest", showAll);
  const about = ` ${bytes(part.size)}${part.hex ? ", as hex" : ""}${part.cut ? ", only its start" : ""}`;
  const place = { name: part.subject, version: part.version };
  const schema = part.subject && [", by ", link(`${part.subject} version ${part.version}`, "subject", place)];
  const problem = part.problem && notice("warn", `Not decoded: ${part.problem}.`);
  const warning = part.warning && notice("warn", `Uncertain: ${part.warning}.`);
  const copy = !part.cut && copyButton(`Copy ${title.toLowerCase()}`, part.text);
  return [h("div.caption", h("h3", title, h("span.muted", about, schema)), copy), problem || warning, block, rest];
}
