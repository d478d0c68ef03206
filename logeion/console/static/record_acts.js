// The forms that publish a record, send one again, and download records.

import { act } from "./acts.js";
import { get, getFile, post } from "./api.js";
import { dialog, openDialog } from "./dialogs.js";
import { h } from "./dom.js";
import { bytes, plural } from "./format.js";
import { link, notice } from "./parts.js";
import { piped, quote, UNSEEN } from "./shell.js";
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

/** Reads `name=value`, and `name: value` as a record's page shows it. A name alone has the value null. */
function headersOf(text) {
  return text.split("\n").filter((line) => line.trim()).map((line) => {
    const [, name = line, mark, value = null] = line.match(/^(.*?)(=|: )(.*)$/s) ?? [];
    return [name, mark === ": " && value === "null" ? null : value];
  });
}

export async function publish(topic) {
  const [ofKey, ofValue] = await Promise.all(["key", "value"].map((part) => subjectOf(topic.name, part)));
  const hasRegistry = ofValue !== undefined;
  const encodesValue = ({ raw, tombstone }) => hasRegistry && !raw && !tombstone;
  // No partitioner tells where a key is stored: clients differ, and topics grow.
  const mayMissKey = ({ tombstone, key, partition }) =>
    tombstone && key !== "" && partition === undefined && topic.partitions > 1;
  const recordOf = ({ key, value = null, headers, partition }) =>
    ({ key: key || null, value, headers: headersOf(headers), partition });
  const explained = (part, found) =>
    found && h("p", `Write the ${part} as JSON. The latest schema of `, h("b", found.subject), " encodes it.");

  function command(logeion, values) {
    const record = recordOf(values);
    const encoded = (part) =>
      !values.raw && record[part] !== null && record.headers.every(([name]) => name !== `__${part}_schema_id`);
    if (mayMissKey(values)) {
      const options = { "--tombstone": record.key, "--key-subject": encoded("key") && ofKey?.subject };
      return (record.key === "-" ? piped("-") : "") + logeion("produce", [topic.name], options);
    }
    return produceCommand(logeion, topic.name, record, {
      "--key-subject": encoded("key") && ofKey?.subject,
      "--subject": encoded("value") && (values.subject || ofValue?.subject),
      "--message": values.message || null,
      "--partitioner": values.crc32 && "crc32",
    });
  }
  async function send({ raw, subject, message, crc32, ...values }) {
    if (mayMissKey(values)) {
      throw new Error("name the partition that has the key, or run the command below, which finds each such partition");
    }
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
        name: "tombstone", label: "No value (a tombstone)", type: "checkbox",
        hint: "It erases exactly this key, and only in the partition that you name.",
      },
      {
        name: "crc32", label: "Place the key as confluent-kafka and kcat do (crc32)", type: "checkbox",
        when: ({ key, partition, tombstone }) => key !== "" && partition === undefined && !tombstone,
      },
      { name: "value", type: "lines", rows: 5, when: ({ tombstone }) => !tombstone },
      { name: "raw", label: "Raw: send as typed, without a schema", type: "checkbox", when: () => hasRegistry },
      { name: "subject", placeholder: ofValue?.subject ?? "none", half: true, when: encodesValue },
      {
        name: "message", label: "Protobuf message", placeholder: "the first", half: true,
        when: (values) => encodesValue(values) && (values.subject !== "" || ofValue?.type === "PROTOBUF"),
      },
      { name: "headers", type: "lines", hint: "One on each line, such as source=console or source: console" },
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
    command(logeion, { to_topic }) {
      const target = to_topic || "TOPIC";
      const copy = [
        logeion("consume", [topic], {
          "-p": partition, "--from": offset, "-n": 1, "--uncommitted": true, "--raw": true, "-o": "json",
        }),
        `jq -c 'del(.timestamp${target === topic ? "" : ", .partition"})'`,
        logeion("produce", [target], { "--input": "json" }),
      ].join(" | ");
      // The form refuses a missing topic, which `produce` would create.
      return target === topic ? copy : `${logeion("topic describe", [target])} > /dev/null && ${copy}`;
    },
    send: async ({ to_topic }) => published(await post("record/resend", { ...place, to_topic })),
  });
}

/** Saves the records of a `selection` of the API. `options` are those with which `consume` prints the same. */
export function download(selection, options) {
  const { topic, committed } = selection;
  const file = `${topic}.jsonl`;

  async function send() {
    const closing = new AbortController();
    dialog.addEventListener("close", () => closing.abort(), { once: true });
    try {
      return save(topic, await getFile("download", selection, closing.signal));
    } catch (error) {
      if (closing.signal.aborted) return "Cancelled the download.";
      throw error;
    }
  }
  act({
    title: `Download from ${topic}`,
    intro: [
      h("p", `The file has all ${committed ? "committed " : ""}records that the page's search finds, also those of its `,
        "further pages. They are the JSON lines that ", h("code", "produce --input json"), " reads."),
      !committed && notice("warn", "The file does not mark the records of open and aborted transactions."),
    ],
    verb: "Download",
    command: (logeion) => `${logeion("consume", [topic], options)} > ${quote(file)}`,
    send,
  });
}

function save(topic, { lines, records, problems, error }) {
  if (error) throw new Error(`no file is saved, because the download failed after ${plural(records, "record")}: ${error}`);
  if (!records) throw new Error(["there is no record to save", ...problems].join(": "));
  const file = `${topic}${problems.length ? ".incomplete" : ""}.jsonl`;
  const href = URL.createObjectURL(lines);
  h("a", { href, download: file }).click();
  setTimeout(() => URL.revokeObjectURL(href), SAVING_MS);
  const saved = `Saved ${plural(records, "record")} in ${file}, ${bytes(lines.size)}.`;
  if (!problems.length) return saved;
  openDialog("The download is incomplete", h("p", saved), problems.map((problem) => notice("warn", `${problem}.`)));
  return undefined;
}
