// The forms that publish a record, send one again, and download records.

import { act } from "./acts.js";
import { get, getFile, post } from "./api.js";
import { dialog } from "./dialogs.js";
import { h } from "./dom.js";
import { bytes } from "./format.js";
import { pairs } from "./forms.js";
import { link, notice } from "./parts.js";
import { piped, quote, UNSEEN } from "./shell.js";
import { isoTime } from "./times.js";
import { partitionField } from "./topic_acts.js";

// The browser needs the file's address until it has begun to save.
const SAVING_MS = 60_000;

const published = (place) => ["Published ", link(placeOf(place), "record", place), "."];

export function placeOf({ topic, partition, offset }) {
  return `${topic}-${partition} at offset ${offset}`;
}

/** The subject of the topic's "key" or "value"; null if there is none, and undefined on a node without a registry. */
async function subjectOf(topic, part) {
  const name = `${topic}-${part}`;
  // This only explains the form. The node looks again when it publishes, and then names any error.
  const { off, rows } = await get("subjects", { match: name, limit: 1000 }).catch(() => ({ rows: [] }));
  return off ? undefined : (rows.find((row) => row.subject === name) ?? null);
}

export async function publish(topic) {
  const [ofKey, ofValue] = await Promise.all(["key", "value"].map((part) => subjectOf(topic.name, part)));
  const hasRegistry = ofValue !== undefined;
  const encodesValue = ({ raw, tombstone }) => hasRegistry && !raw && !tombstone;
  const recordOf = ({ key, value = null, headers, partition }) =>
    ({ key: key || null, value, headers: pairs(headers), partition });
  const explained = (part, found) =>
    found && h("p", `Write the ${part} as JSON. The latest schema of `, h("b", found.subject), " encodes it.");

  function command(logeion, values) {
    const record = recordOf(values);
    const encoded = (part) =>
      !values.raw && record[part] !== null && record.headers.every(([name]) => name !== `__${part}_schema_id`);
    return produceCommand(logeion, topic.name, record, {
      "--key-subject": encoded("key") && ofKey?.subject,
      "--subject": encoded("value") && (values.subject || ofValue?.subject),
      "--message": values.message || null,
      "--partitioner": values.crc32 && "crc32",
    });
  }
  async function send({ raw, subject, message, crc32, ...values }) {
    const encoding = { raw, subject: subject || undefined, message: message || undefined };
    const place = { topic: topic.name, partitioner: crc32 ? "crc32" : undefined };
    return published(await post("record/publish", { ...place, ...recordOf(values), ...encoding }));
  }
  act({
    title: `Publish to ${topic.name}`,
    intro: [explained("key", ofKey), explained("value", ofValue)],
    fields: [
      { name: "key", placeholder: "none", half: true },
      partitionField(topic, "by key"),
      {
        name: "crc32", label: "Place the key as confluent-kafka and kcat do (crc32)", type: "checkbox",
        when: ({ key, partition }) => key !== "" && partition === undefined,
      },
      { name: "tombstone", label: "No value (a tombstone)", type: "checkbox" },
      { name: "value", type: "lines", rows: 5, when: ({ tombstone }) => !tombstone },
      { name: "raw", label: "Raw: send as typed, without a schema", type: "checkbox", when: () => hasRegistry },
      { name: "subject", placeholder: ofValue?.subject ?? "none", half: true, when: encodesValue },
      {
        name: "message", label: "Protobuf message", placeholder: "the first", half: true,
        when: (values) => encodesValue(values) && (values.subject !== "" || ofValue?.type === "PROTOBUF"),
      },
      { name: "headers", type: "lines", hint: "One on each line, such as source=console" },
    ],
    verb: "Publish",
    command,
    send,
  });
}

function produceCommand(logeion, topic, record, schemas) {
  const isJson = { key: schemas["--key-subject"], value: schemas["--subject"] };
  // JSON is not parsed here, because that would round long numbers.
  const line = (name) => (isJson[name] ? record[name].replace(/[\n\t] */g, " ") : record[name]);
  const [key, value] = [line("key"), line("value")];
  const headers = record.headers.map(([name, text]) => (text === null ? name : `${name}=${text}`));
  const plain = value !== null && !UNSEEN.test([key, value, headers].join()) && record.headers.every(([name]) => name);
  const options = { "-k": key, "-p": record.partition, "-H": headers, ...schemas };
  if (plain) return piped(value) + logeion("produce", [topic], options);
  const fields = Object.keys(record).filter((name) => record[name] !== undefined)
    .map((name) => `"${name}":${isJson[name] ? line(name) : JSON.stringify(record[name])}`);
  return piped(`{${fields.join()}}`) + logeion("produce", [topic], { "--input": "json", ...schemas });
}

export function sendAgain(place, transaction) {
  const { topic, partition, offset } = place;
  act({
    title: `Send ${placeOf(place)} again`,
    intro: [
      h("p", "The copy has the same key, value and headers, and a new time. In another topic, its key places it."),
      transaction && transaction !== "committed" &&
        notice("warn", "This record's transaction is not committed, but every consumer will read the copy."),
    ],
    fields: [{ name: "to_topic", label: "To topic", value: topic, required: true }],
    verb: "Send",
    command: (logeion, { to_topic }) => [
      logeion("consume", [topic], {
        "-p": partition, "--from": offset, "-n": 1, "--uncommitted": true, "--raw": true, "-o": "json",
      }),
      `jq -c 'del(.timestamp${to_topic === topic ? "" : ", .partition"})'`,
      logeion("produce", [to_topic || "TOPIC"], { "--input": "json" }),
    ].join(" | "),
    send: async ({ to_topic }) => published(await post("record/resend", { ...place, to_topic })),
  });
}

/** The filters among the parameters of the page of records. */
export const filtersOf = ({ key, contains, field, equals, committed }) =>
  ({ key, contains, field, equals: field && equals, committed });

/** `search` has the parameters of the page of records. */
export function download(topic, search) {
  const { partition, key, contains, field } = search;
  const file = `${topic.name}.jsonl`;
  const options = { all: "All records", offset: "By offset", time: "By time" };
  const bound = (type, name, label) =>
    ({ name, label, type: type === "time" ? type : "number", half: true, when: ({ range }) => range === type });
  const onlyCommitted = Boolean(search.committed);
  const filters = Boolean(key || contains || field);

  async function send({ range, filtered, ...bounds }) {
    const closing = new AbortController();
    dialog.addEventListener("close", () => closing.abort(), { once: true });
    try {
      const query = { topic: topic.name, ...(filtered && filtersOf(search)), ...bounds };
      const lines = await getFile("download", query, closing.signal);
      if (!lines.size) throw new Error("this range has no such records");
      const href = URL.createObjectURL(lines);
      h("a", { href, download: file }).click();
      setTimeout(() => URL.revokeObjectURL(href), SAVING_MS);
      return `Downloaded ${file}, ${bytes(lines.size)}.`;
    } catch (error) {
      if (closing.signal.aborted) return "Cancelled the download.";
      throw error;
    }
  }
  act({
    title: `Download from ${topic.name}`,
    intro: h("p", "The file has the JSON lines that ", h("code", "produce --input json"), " reads."),
    fields: [
      { name: "range", options, half: true },
      { ...partitionField(topic, "all"), value: partition },
      bound("offset", "offset", "From offset"),
      bound("offset", "end_offset", "Before offset"),
      bound("time", "time_ms", "From local time"),
      bound("time", "end_time_ms", "Before local time"),
      { name: "filtered", label: "Apply the page's filter", type: "checkbox", value: true, when: () => filters },
      { name: "committed", label: "Leave out open and aborted transactions", type: "checkbox", value: onlyCommitted },
    ],
    verb: "Download",
    command: (logeion, values) => `${consumeCommand(logeion, topic.name, search, values)} > ${quote(file)}`,
    send,
  });
}

function consumeCommand(logeion, topic, search, values) {
  const { partition, offset, end_offset, time_ms, end_time_ms, filtered, committed } = values;
  const { key, contains, field, equals } = filtered ? filtersOf(search) : {};
  const time = (ms) => ms !== undefined && isoTime(ms);
  const range = { "--from": offset, "--to": end_offset, "--since": time(time_ms), "--until": time(end_time_ms) };
  const filters = Object.entries({ key, contains, field, equals }).filter(([, text]) => text);
  const chosen = Object.fromEntries(filters.map(([name, text]) => [`--${name}`, text]));
  const output = { "--uncommitted": !committed, "-o": "json" };
  return logeion("consume", [topic], { "-p": partition, ...range, ...chosen, ...output });
}
