// The form that resets a group's offsets.

import { act } from "./acts.js";
import { post } from "./api.js";
import { count, plural } from "./format.js";
import { bold, figure, named, notice } from "./parts.js";
import { isoTime } from "./times.js";
import { PLACE_FIELDS } from "./topic_acts.js";

const TARGETS = {
  earliest: "The oldest record",
  latest: "The end",
  offset: "An offset",
  time: "A time",
  shift: "Some records on or back",
};
const PREVIEW = [
  ["Partition", named, "name"],
  figure("Committed", "committed"),
  figure("New", "new", bold),
  ["Moves", moved, "number.muted"],
];

const listed = (topics) => topics.split(/[\s,]+/).filter(Boolean);

function moved({ committed, new: next }) {
  if (committed === null) return "–";
  return next === committed ? "stays" : `${count(Math.abs(next - committed))} ${next < committed ? "back" : "on"}`;
}

export function resetGroup({ name, members }) {
  const reset = (values, dry_run) => post("group/reset", { name, ...values, topics: listed(values.topics), dry_run });
  async function preview(values) {
    const { rows } = await reset(values, true);
    if (!rows.length) throw new Error("this group has no committed offsets; name its topics");
    return { rows, columns: PREVIEW };
  }
  const shift = { name: "shift", label: "Records", type: "number", min: -1e15, placeholder: "-10", required: true };
  act({
    title: `Reset the offsets of ${name}`,
    intro: members.length > 0 && notice("warn", `Stop the group's ${plural(members.length, "consumer")} first.`),
    fields: [
      { name: "to", label: "Move to", options: TARGETS, half: true },
      ...PLACE_FIELDS,
      { ...shift, half: true, when: ({ to }) => to === "shift" },
      { name: "topics", placeholder: "all", hint: "Such as orders, or orders:0 for one partition" },
      { name: "committed", label: "The group reads only committed transactions", type: "checkbox" },
    ],
    preview,
    verb: "Reset",
    command: (logeion, { to, offset, time_ms, shift, topics, committed }) => logeion("group reset", [name], {
      "-t": listed(topics),
      "--to-earliest": to === "earliest",
      "--to-latest": to === "latest",
      "--to-offset": to === "offset" && (offset ?? "N"),
      "--to-time": to === "time" && isoTime(time_ms),
      "--shift-by": to === "shift" && (shift ?? "N"),
      "--committed": committed,
    }),
    send: async (values) => `Reset ${plural((await reset(values, false)).rows.length, "offset")} of ${name}.`,
  });
}
