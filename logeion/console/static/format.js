// Numbers and times for people. An unknown value is a dash.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const brief = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const known = (format) => (value) => (Number.isFinite(value) ? format(value) : "–");

export const count = known(whole.format);
export const unlessZero = (value) => count(value || null);
export const short = known((value) => brief.format(Math.round(value * 10) / 10));

export const bytes = known((value) => {
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  const rounded = Number(value.toPrecision(3));
  const power = Math.min(Math.floor(Math.log10(Math.max(rounded, 1)) / 3), units.length - 1);
  return `${power ? rounded / 1000 ** power : Math.round(value)} ${units[power]}`;
});

export const duration = known((ms) => {
  if (ms < 1000) return `${Math.max(Math.round(ms), 0)} ms`;
  if (ms < 120_000) return `${(ms / 1000).toFixed(ms < 10_000 ? 1 : 0)} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${count(ms / 86_400_000)} days`;
});

/** The local date and time with milliseconds; undefined if no date has this number. */
export function localTime(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return ms < 0 || Number.isNaN(local.getTime()) ? undefined : local.toISOString().slice(0, -1).replace("T", " ");
}

/** `localTime`, without the date if that is today. */
export function moment(ms) {
  const text = localTime(ms);
  if (!text) return "–";
  return new Date(ms).toDateString() === new Date().toDateString() ? text.split(" ")[1] : text;
}

export function plural(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

// A message may also begin with the name of a topic, a user or a setting, and a name keeps its case.
const OPENER = new RegExp(`^(${[
  "an?|the|this|these|that|there|it|its|no|not|nothing|nobody|some|all|each|only|you|your|with|without|for|in|if",
  "choose|give|write|send|name|log|bad|unknown|too|retention(?=:)",
  "topic|partition|group|queue|user|node|client|program|mirror|subject|schema|offset|record",
].join("|")})[ :]`);

export function sentence(text) {
  return `${OPENER.test(text) ? capital(text) : text}${/[.?]$/.test(text) ? "" : "."}`;
}

// A string, an empty object or list, a punctuation mark, or any other value.
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:]+/g;
// Deeper levels are not indented further, which bounds the size of the result.
const DEPTH_MAX = 30;

/** JSON with indentation. Only white space changes, so long numbers, escapes and repeated keys stay as they are. */
export function indented(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const line = (step) => `\n${"  ".repeat(Math.min((depth += step), DEPTH_MAX))}`;
  return text.match(JSON_TOKEN).map((token) => {
    if (token === "{" || token === "[") return token + line(1);
    if (token === "}" || token === "]") return line(-1) + token;
    if (token === ",") return token + line(0);
    if (token === ":") return ": ";
    return token.startsWith('"') ? token : token.replace(/\s/g, "");
  }).join("");
}
