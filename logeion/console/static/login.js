// Who the visitor is: a user of the cluster, the holder of a token, or nobody.

import { get, keepToken, keptToken, post } from "./api.js";
import { h } from "./dom.js";
import { moment, sentence } from "./format.js";
import { button, notice, onDemand } from "./parts.js";

const { openForm } = onDemand("./forms.js");

export const hasPasswords = (access) => Boolean(access.login || access.no_login);
// A proxy can hide from the node that the browser's own connection has no TLS.
export const canLogIn = (access) => access.login && isSecureContext;

/** Asks for a password, or for a token where no password may travel. Calls `then` after a success. */
export async function askWho(then) {
  const access = await get("access").catch(() => ({}));
  if (canLogIn(access)) return askForPassword(then);
  const why = access.no_login || "a login needs HTTPS, because the password must not cross the network in the clear";
  askForToken(then, hasPasswords(access) && notice("warn", sentence(why)));
}

function askForPassword(then) {
  openForm({
    title: "Log in",
    intro: "Use your name and password of this cluster. Your ACLs decide what you see and do.",
    fields: [
      { name: "user", required: true, autocomplete: "username" },
      { name: "password", type: "password", required: true, autocomplete: "current-password" },
    ],
    verb: "Log in",
    other: button("Use a token", () => askForToken(then), "link"),
    send: async (values) => admit((await post("login", values)).token, then),
  });
}

function askForToken(then, warning) {
  async function send({ token }) {
    if (!(await get("access", {}, token)).token) throw new Error("this is not a token of this node");
    admit(token, then);
  }
  openForm({
    title: "Enter the token",
    intro: [warning, h("p", "The token is in the file ", h("code", "admin.token"), " in this node's data directory.")],
    fields: [{ name: "token", type: "password", required: true, hint: warning && "Not a password." }],
    verb: "Use token",
    send,
  });
}

function admit(token, then) {
  keepToken(token);
  window.dispatchEvent(new Event("token"));
  // After the form has closed.
  if (then) setTimeout(then);
}

/** Takes the token from an address of `logeion up`. Any site can write such a link, so it never changes a login. */
export function takeToken() {
  if (!location.hash.startsWith("#token=")) return;
  const token = location.hash.slice("#token=".length);
  if (![token, keptToken()].some((candidate) => candidate.startsWith("login."))) keepToken(token);
  history.replaceState(null, "", "#/");
}

async function logOut() {
  // A node that does not answer has lost its logins, or ends this one when it expires.
  await post("logout", {}).catch(() => {});
  keepToken("");
  // The charts and the pages forget what they have seen.
  location.reload();
}

/** The header's corner. */
export function account(access) {
  const known = access.user !== null || access.ended;
  return [
    access.user !== null && h("b.user", { title: `The login ends at ${moment(access.expires_ms)}` }, access.user),
    !access.write && button(canLogIn(access) ? "Log in" : "Token", () => askWho(), "quiet"),
    known && button("Log out", logOut, "quiet"),
  ];
}

/** The button beside an error that a login or a token can mend. */
export function unlock(error, access, then) {
  const text = canLogIn(access) ? "Log in" : "Enter the token";
  return error.status === 401 && button(text, () => askWho(then), "primary");
}
