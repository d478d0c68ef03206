// The one dialog of the console: details, the token, and the question before an act.

import { get, keepToken, post } from "./api.js";
import { h, show } from "./dom.js";
import { sentence } from "./format.js";
import { button, notice } from "./parts.js";

const dialog = document.querySelector("dialog");

export function openDialog(title, ...content) {
  const close = button("Close", () => dialog.close(), "quiet");
  dialog.replaceChildren(h("div.title", h("h2", { id: "dialog-title" }, title), close), h("div.body", content));
  if (!dialog.open) dialog.showModal();
  (dialog.querySelector("input") ?? close).focus();
}

export function askForToken(then) {
  const input = h("input", { type: "password", autocomplete: "off", "aria-label": "Token", required: true });
  const problem = h("div", { role: "alert" });
  async function accept() {
    keepToken(input.value);
    if (!(await get("access")).token) return show(problem, notice("bad", "This is not a token of this node."));
    dialog.close();
    window.dispatchEvent(new Event("token"));
    then?.();
  }
  function onsubmit(event) {
    event.preventDefault();
    attempt(accept);
  }
  openDialog("Enter the token",
    h("p", "The token is in the file ", h("code", "admin.token"), " in this node's data directory."),
    h("form.row", { onsubmit }, input, h("button.primary", "Use token")),
    problem,
  );
}

/** Does what a person has asked for. Asks for the token if the node wants one, and shows any other error. */
export async function attempt(work) {
  try {
    await work();
  } catch (error) {
    if (error.status === 401) askForToken(() => attempt(work));
    else openDialog("That did not work", notice("bad", sentence(error.message)));
  }
}

/** Sends an order to /api/actor or /api/chaos, after the person has confirmed what the node would do. */
export function confirmOrder(path, order) {
  async function send() {
    dialog.close();
    await post(path, order);
  }
  return attempt(async () => {
    const { text } = await post(path, { ...order, dry_run: true });
    openDialog("Are you sure?", h("p", sentence(text)), button(`Yes, ${order.verb}`, () => attempt(send), "danger"));
  });
}
