// The one dialog of the console, and the line that says what has been done.

import { h, show } from "./dom.js";
import { button } from "./parts.js";

const MS_PER_LETTER = 100;
const ANNOUNCED_MS = 6_000;

export const dialog = document.querySelector("dialog");
// No password and no record stays in the page.
dialog.addEventListener("close", () => dialog.open || dialog.replaceChildren());

export function openDialog(title, ...content) {
  const close = button("Close", () => dialog.close(), "quiet");
  dialog.replaceChildren(h("div.title", h("h2", { id: "dialog-title" }, title), close), h("div.body", content));
  if (!dialog.open) dialog.showModal();
  (dialog.querySelector(":is(input, select, textarea):enabled") ?? close).focus();
}

let timer;

export function announce(...content) {
  const line = document.getElementById("done");
  show(line, h("p", content));
  clearTimeout(timer);
  timer = setTimeout(() => show(line), Math.max(ANNOUNCED_MS, MS_PER_LETTER * line.textContent.length));
}
