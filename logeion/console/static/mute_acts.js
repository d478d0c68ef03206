// The forms that begin and end a mute.

import { act, addWarnings } from "./acts.js";
import { post } from "./api.js";

const titled = (subject, name) => (subject === "cluster" ? "the cluster" : `${subject} ${name}`);
const words = (subject, name) => (subject === "cluster" ? [subject] : [subject, name ?? ""]);

export function mute({ subject, name }) {
  const named = { name: "name", value: name, required: true, hint: "A * stands for any text" };
  const time = { name: "duration", label: "How long", value: "8h", hint: "Such as 30m, 8h or 7d. Empty is for good" };
  act({
    title: `Mute ${titled(subject, name)}`,
    intro: "All its findings and alerts are hidden from everybody, also new ones.",
    fields: subject === "cluster" ? [time] : [named, time],
    verb: "Mute",
    command: (logeion, { name, duration }) =>
      logeion("mute add", words(subject, name), { "--for": duration.trim() || null }),
    async send({ name, duration }) {
      const answer = await post("mute/add", { subject, name, duration: duration.trim() || null });
      return addWarnings(`Muted ${titled(subject, name)}.`, answer);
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
