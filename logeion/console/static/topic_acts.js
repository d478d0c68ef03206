// The forms that create, configure, grow, trim and delete a topic.

import { act } from "./acts.js";
import { post } from "./api.js";
import { h } from "./dom.js";
import { bytes, count, plural, sentence } from "./format.js";
import { pairs } from "./forms.js";
import { address, bold, figure, notice } from "./parts.js";
import { isoTime } from "./times.js";

export function createTopic() {
  const settings = (text) => pairs(text).map(([key, value]) => [key.trim(), value?.trim() ?? ""]);
  act({
    title: "Create a topic",
    fields: [
      { name: "name", required: true, maxlength: 249, placeholder: "orders" },
      { name: "partitions", type: "number", min: 1, placeholder: "default", half: true },
      { name: "replicas", type: "number", min: 1, placeholder: "default", half: true },
      { name: "settings", type: "lines", hint: "One on each line, such as retention.ms=7d" },
    ],
    verb: "Create",
    command: (logeion, values) => logeion("topic create", [values.name || "NAME"], {
      "-p": values.partitions,
      "-r": values.replicas,
      "-c": settings(values.settings).map((pair) => pair.join("=")),
    }),
    async send(values) {
      await post("topic/create", { ...values, settings: Object.fromEntries(settings(values.settings)) });
      location.hash = address("topic", { name: values.name });
      return `Created ${values.name}.`;
    },
  });
}

export function configureTopic(name, setting) {
  const inherit = { name: "inherit", label: `Use the inherited value: ${setting.inherited}`, type: "checkbox" };
  const title = `Change ${setting.name} of ${name}`;
  const command = (logeion, { inherit, value }) =>
    logeion("topic config", [name], inherit ? { "--unset": setting.name } : { "--set": `${setting.name}=${value.trim()}` });
  async function change({ inherit, value }, confirm) {
    const asked = inherit ? { unset: [setting.name] } : { set: { [setting.name]: value.trim() } };
    await post("topic/configure", { name, confirm, ...asked });
    return `Changed ${setting.name} of ${name}.`;
  }
  // The node wants a confirmation only for a change that deletes records now.
  const askAgain = (values, losses) => act({
    title,
    intro: notice("warn", sentence(`with this change, ${losses}`)),
    confirm: name,
    verb: "Delete records",
    command: (logeion) => command(logeion, values),
    send: ({ confirm }) => change(values, confirm),
  });
  act({
    title,
    intro: setting.doc && h("p", sentence(setting.doc)),
    fields: [
      { ...inherit, when: () => setting.source === "topic" },
      { name: "value", value: setting.value, when: (values) => !values.inherit },
    ],
    verb: "Change",
    command,
    send: (values) => change(values).catch((error) => {
      if (error.status !== 428) throw error;
      return askAgain(values, error.reason);
    }),
  });
}

export function growTopic({ name, partitions: now }) {
  act({
    title: `Add partitions to ${name}`,
    intro: `It has ${count(now)}. New records of a key may then go to another partition. Old records stay.`,
    fields: [
      { name: "partitions", label: "Partitions in all", type: "number", min: now + 1, value: now + 1, required: true },
    ],
    verb: "Grow",
    command: (logeion, { partitions }) => logeion("topic grow", [name, partitions ?? "N"]),
    async send({ partitions }) {
      await post("topic/grow", { name, partitions });
      return `Grew ${name} to ${plural(partitions, "partition")}.`;
    },
  });
}

/** The fields for the offset or the time that a field named "to" asks for. */
export const PLACE_FIELDS = [
  { name: "offset", type: "number", required: true, half: true, when: ({ to }) => to === "offset" },
  { name: "time_ms", label: "Time", type: "time", required: true, when: ({ to }) => to === "time" },
];

export function partitionField({ partitions }, placeholder) {
  return { name: "partition", type: "number", max: partitions - 1, placeholder, half: true };
}

const NAMED_MAX = 10;

function trimRemarks({ freed_bytes, groups, all_groups }) {
  const named = groups.slice(0, NAMED_MAX).map(({ group, unread }) => `${group} (${count(unread)})`).join(", ");
  const more = groups.length > NAMED_MAX ? `, and ${count(groups.length - NAMED_MAX)} more` : "";
  return [
    freed_bytes !== null && h("p", `This frees ${bytes(freed_bytes)} for each replica, in whole segments.`),
    groups.length > 0 && notice("warn", `These groups lose unread offsets: ${named}${more}.`),
    !all_groups && notice("warn", "Some groups could not be checked, and may lose unread records."),
  ];
}

export function trimTopic(topic) {
  const { name } = topic;
  const options = { offset: "Records before an offset", time: "Records before a time", latest: "All records" };
  async function preview({ confirm, ...values }) {
    const { rows, ...effects } = await post("topic/trim", { name, ...values, dry_run: true });
    const columns = [
      ["Partition", "partition"],
      figure("First offset", "start"),
      figure("New first", "new"),
      ["Deleted", (row) => bold(row.new - row.start), "number"],
    ];
    return { rows, columns, remarks: trimRemarks(effects) };
  }
  act({
    title: `Trim ${name}`,
    intro: "This deletes the oldest records for good. The other records keep their offsets.",
    fields: [{ name: "to", label: "Delete", options }, ...PLACE_FIELDS, partitionField(topic, "all")],
    preview,
    confirm: name,
    verb: "Delete records",
    command: (logeion, { to, offset, time_ms, partition }) =>
      logeion("topic trim", [partition === undefined ? name : `${name}:${partition}`], {
        "--before-offset": to === "offset" && (offset ?? "N"),
        "--before-time": to === "time" && isoTime(time_ms),
        "--all": to === "latest",
      }),
    async send(values, previewed) {
      // Records that have arrived since the preview stay.
      const cuts = Object.fromEntries(previewed.map((row) => [row.partition, row.new]));
      const { rows } = await post("topic/trim", { name, ...values, cuts });
      return `Trimmed ${name} by ${plural(rows.reduce((sum, row) => sum + row.new - row.start, 0), "offset")}.`;
    },
  });
}

export function deleteTopic({ name, partitions, deletion_warning }) {
  act({
    title: `Delete ${name}`,
    intro: [
      h("p", `This deletes the topic with its ${plural(partitions, "partition")} and all records, for good.`),
      deletion_warning !== "" && notice("bad", sentence(deletion_warning)),
    ],
    confirm: name,
    verb: "Delete topic",
    command: (logeion) => logeion("topic delete", [name]),
    async send({ confirm }) {
      await post("topic/delete", { name, confirm });
      location.hash = address("topics");
      return `Deleted ${name}.`;
    },
  });
}
