// The input of a time. It takes what the commands take, because the node parses the text.

import { get } from "./api.js";
import { h, show } from "./dom.js";
import { localTime, sentence } from "./format.js";

const ASK_AFTER_MS = 200;
const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;

/** A time for a command. It names its zone, because the command may run in another one. */
export function isoTime(ms) {
  if (ms === undefined) return "TIME";
  return localTime(ms) ? new Date(ms).toISOString().replace(".000", "") : String(ms);
}

/**
 * An `input` that starts at the time `ms`, if one is given, and an element that shows its `meaning`.
 * `read()` returns the milliseconds that are shown there. Until the node has answered, the input is invalid.
 * The answer sends an event "input" from `meaning`.
 */
export function timeInput(attributes, ms) {
  const value = ms === undefined ? "" : isoTime(ms);
  const input = h("input", { ...attributes, type: "text", value, placeholder: "1h, yesterday, 2026-11-01 12:30", oninput });
  const meaning = h("small.meaning", { "aria-live": "polite" });
  let timer;

  function settle(found, problem = "") {
    ms = found;
    input.setCustomValidity(problem);
    const time = ms !== undefined && (localTime(ms)?.replace(/\.000$/, "") ?? "a time beyond the calendar");
    show(meaning, problem || (time ? `That is ${time} in ${zone}.` : `A time without an offset is in ${zone}.`));
  }

  function oninput() {
    const text = input.value;
    clearTimeout(timer);
    if (!text.trim()) return settle(undefined, text && "Write a time.");
    settle(undefined, "Asking the node…");
    timer = setTimeout(async () => {
      const [answer] = await Promise.allSettled([get("time", { text, zone })]);
      if (text !== input.value) return;
      settle(answer.value?.time_ms, answer.reason && sentence(answer.reason.message));
      meaning.dispatchEvent(new Event("input", { bubbles: true }));
    }, ASK_AFTER_MS);
  }

  settle(ms);
  return { input, meaning, read: () => ms };
}
