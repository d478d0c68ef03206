// The forms that begin and end a mute.

import { act } from "./acts.js";
import { post } from "./api.js";

const HOURS = { "1h": "1 hour", "8h": "8 hours", "24h": "1 day", "168h": "7 days", "": "For good" };

const titled = (subject, name) => (subject === "cluster" ? "the cluster" : `${subject} ${name}`);
const words = (subject, name) => (subject === "cluster" ? [subject] : [subject, name ?? ""]);

export function mute({ subject, name }) {
  const named = { name: "name", value: name, required: true, hint: "A * stands for any text" };
  const time = { name: "hours", label: "How long", options: HOURS, value: "8h" };
  act({
    title: `Mute ${titled(subject, name)}`,
    intro: "All its findings and alerts are hidden from everybody, also new ones.",
    fields: subject === "cluster" ? [time] : [named, time],
    verb: "Mute",
    command: (logeion, { name, hours }) => logeion("mute add", words(subject, name), { "--for": hours || null }),
    async send({ name, hours }) {
      await post("mute/add", { subject, name, for_ms: hours ? parseInt(hours, 10) * 3_600_000 : null });
      return `Muted ${titled(subject, name)}.`;
    },
  });
}

export function unmute({ subject, name }) {
  act({
    title: `Unmute ${titled(subject, name)}`,
    verb: "Unmute",
    command: (logeion) => logeion("mute rm", words(subject, name)),
    async send() {
      await post("mute/remove", { subject, name });
      return `Unmuted ${titled(subject, name)}.`;
    },
  });
}
