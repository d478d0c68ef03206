// The forms that restart, pause, resume and scale a program. Each gets its name, and the runners that take orders.

import { act } from "./acts.js";
import { post } from "./api.js";

function order(verb, name, intro, form = {}) {
  const word = verb.toLowerCase();
  act({
    title: `${verb} ${name}`,
    intro,
    verb,
    command: (logeion) => logeion(`program ${word}`, [name]),
    async send(values) {
      await post(`job/${word}`, { name, ...values });
      return `Sent "${word}" to ${name}.`;
    },
    ...form,
  });
}

export function restartJob(name, runners) {
  const options = Object.fromEntries(runners.map(({ host }) => [host, host]));
  order("Restart", name, "The host's instances restart one at a time. That stops if a restarted instance crashes.", {
    fields: [{ name: "host", options }],
    command: (logeion, { host }) => logeion("program restart", [name], { "--host": host }),
  });
}

export function pauseJob(name) {
  order("Pause", name, "The instances on all hosts stop until you resume the program.");
}

export function resumeJob(name) {
  order("Resume", name, "The instances on all hosts start again.");
}

export function scaleJob(name, runners) {
  const max = Math.min(...runners.map(({ most }) => most));
  const number = { type: "number", min: 1, max, value: runners[0].wanted, required: true };
  order("Scale", name, "The number holds until a runner is started with another -n.", {
    fields: [{ name: "instances", label: "Instances on each host", hint: `--max-instances allows ${max}`, ...number }],
    command: (logeion, { instances }) => logeion("program scale", [name, instances ?? "N"]),
  });
}
