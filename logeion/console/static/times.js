// The input of a time. It takes what the commands take, because the node parses the text.

import { get } from "./api.js";
import { h, show } from "./dom.js";
import { localTime, sentence } from "./format.js";

const ASK_AFTER_MS = 200;
const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
export const TIME_EXAMPLES = "1h, yesterday, 2026-11-01 12:30";

/** The milliseconds since 1970 that this text means in the browser's zone. */
export const resolveTime = async (text) => (await get("time", { text, zone })).time_ms;

/** A time for a command. It names its zone, because the command may run in another one. */
export function isoTime(ms) {
  if (ms === undefined) return "TIME";
  return localTime(ms) ? new Date(ms).toISOString().replace(".000", "") : String(ms);
}

/**
 * An `input`, and an element that shows its `meaning`.
 * `read()` returns the milliseconds that are shown there. Until the node has answered, the input is invalid.
 * The answer sends an event "input" from `meaning`.
 */
export function timeInput(attributes) {
  const input = h("input", { ...attributes, placeholder: TIME_EXAMPLES, oninput });
  const meaning = h("small.meant", { "aria-live": "polite" });
  let ms, timer;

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
      const [answer] = await Promise.allSettled([resolveTime(text)]);
      if (text !== input.value) return;
      settle(answer.value, answer.reason && sentence(answer.reason.message));
      meaning.dispatchEvent(new Event("input", { bubbles: true }));
    }, ASK_AFTER_MS);
  }

  settle();
  return { input, meaning, read: () => ms };
}
