// What a person asks the node to do.

import { getCalmly, post } from "./api.js";
import { announce, dialog, openDialog } from "./dialogs.js";
import { h } from "./dom.js";
import { sentence } from "./format.js";
import { openForm } from "./forms.js";
import { askWho, hasPasswords, unlock } from "./login.js";
import { button, notice } from "./parts.js";
import { commandsFor } from "./shell.js";

/** Does `work`. Asks for a login or a token if the node wants one, and shows any other error. */
export async function attempt(work) {
  try {
    await work();
  } catch (error) {
    if (error.status === 401) askWho(() => attempt(work));
    else openDialog("That did not work", notice("bad", sentence(error.message)));
  }
}

/**
 * Opens the form of an act; see `openForm`. Its `command(logeion, values)` gets the function of `commandsFor`, and its
 * `send` returns what to announce, unless it has opened a further form.
 * A login that ends meanwhile costs nothing of what was typed.
 */
export function act({ command, send, ...form }) {
  return attempt(async () => {
    const [access, cluster] = await Promise.all([getCalmly("access"), getCalmly("overview")]);
    // The address keeps a pasted command from acting on another cluster.
    const { host, port } = cluster.nodes.find(({ node }) => node === cluster.node) ?? cluster.nodes[0];
    const logeion = commandsFor(`${host.includes(":") ? `[${host}]` : host}:${port}`);
    openForm({
      ...form,
      command: (values) => command(logeion, values),
      note: hasPasswords(access) && ["Add ", h("code", "--profile NAME"), " for your credentials."],
      async send(...given) {
        const done = await send(...given);
        if (done) announce(done);
        window.dispatchEvent(new Event("acted"));
      },
      remedy: (error, reopen) => unlock(error, access, reopen),
    });
  });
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

/** What an act announces, with the warnings of the node's answer. */
export function addWarnings(text, { warnings = [] }) {
  return [text, ...warnings.map((warning) => `Warning: ${warning}.`)].join(" ");
}
