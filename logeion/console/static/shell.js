// Writes commands for a shell. Names and records come from other people, so no text may end its quotes.

// A terminal acts on these characters, or does not show them.
export const UNSEEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]+/u;
// These stand outside of single quotes. Inside, fish would take a backslash for an escape.
const APART = new RegExp(`(['\\\\]|${UNSEEN.source})`, "u");

/** One word of a command. Throws a RangeError for a text that no shell can pass. */
export function quote(value) {
  const word = String(value).toWellFormed();
  if (word.includes("\0")) throw new RangeError("a shell cannot pass the character NUL");
  if (/^[\w@+:,./-][\w@%+=:,./-]*$/.test(word)) return word;
  return word.split(APART).map((piece, index) => {
    if (index % 2 === 0) return piece && `'${piece}'`;
    return "'\\".includes(piece) ? `\\${piece}` : `$'${[...new TextEncoder().encode(piece)].map(hex).join("")}'`;
  }).join("") || "''";
}

const hex = (byte) => `\\x${byte.toString(16).padStart(2, "0")}`;

/**
 * A function that writes `logeion` commands for the brokers at this address.
 * An option's value is a text, a list of texts, true for a flag, or null, undefined or false to leave the option out.
 */
export function commandsFor(bootstrap) {
  return (verb, names, options = {}) => {
    const given = Object.entries({ ...options, "-b": bootstrap }).flatMap(([option, values]) => [values].flat()
      .filter((value) => (value ?? false) !== false)
      .flatMap((value) => (value === true ? [option] : [option, value])));
    const dashed = names.some((name) => String(name).startsWith("-"));
    const words = dashed ? [...given, "--", ...names] : [...names, ...given];
    return `logeion ${verb} ${words.map(quote).join(" ")}`;
  };
}

/** The start of a pipeline that passes one line. `echo` would read backslashes in some shells. */
export function piped(line) {
  return `printf '%s\\n' ${quote(line)} | `;
}
