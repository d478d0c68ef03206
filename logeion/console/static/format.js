// Numbers and times for people. An unknown value is a dash.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const brief = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const known = (format) => (value) => (Number.isFinite(value) ? format(value) : "–");

export const count = known(whole.format);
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
  return ms < 7_200_000 ? `${Math.round(ms / 60_000)} min` : `${Math.round(ms / 3_600_000)} h`;
});

/** The local time with milliseconds, and with the date unless that is today. */
export function moment(ms) {
  const date = new Date(ms);
  const local = new Date(ms - date.getTimezoneOffset() * 60_000);
  if (ms < 0 || Number.isNaN(local.getTime())) return "–";
  const [day, time] = local.toISOString().slice(0, -1).split("T");
  return date.toDateString() === new Date().toDateString() ? time : `${day} ${time}`;
}

export function plural(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

export function sentence(text) {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}
