// The one kind of form: fields, a preview, the command that does the same, and the node's refusal.
//
// A field has a `name`, a `label` if that differs, and attributes of its input. `type` may also be "lines", "time", or
// "checks" of `options`; `options` alone make a list. `hint` explains the field, and `when(values)` says whether it
// applies.

import { dialog, openDialog } from "./dialogs.js";
import { h, show } from "./dom.js";
import { capital, sentence } from "./format.js";
import { button, choice, copyButton, notice, previewTable } from "./parts.js";
import { timeInput } from "./times.js";

const PREVIEW_AFTER_MS = 250;

/**
 * Opens a form. `send(values, rows)` does the work, and the form closes unless it throws.
 * `confirm` is a name that must be typed first. `preview(values)` asks the node what would happen, and returns the
 * `rows` and `columns` of a table, and perhaps `remarks`; nothing is sent before that is shown.
 * `note` stands below the command. `remedy(error, reopen)` may return a button for an error.
 */
export function openForm({ title, intro, fields = [], verb, confirm, preview, command, note, send, remedy, other }) {
  const asked = confirm === undefined ? fields : [...fields, confirmation(confirm)];
  const controls = asked.map(control);
  const previewed = h("div.preview", { "aria-live": "polite" });
  const same = h("div.same");
  const problem = h("div", { role: "alert" });
  const submit = h(confirm === undefined ? "button.primary" : "button.danger", verb);
  const form = h("form.fields", { oninput: update, onsubmit },
    controls.slice(0, fields.length).map(({ element }) => element),
    previewed,
    controls[fields.length]?.element,
    problem,
    h("div.buttons", other, button("Cancel", () => dialog.close(), "quiet"), submit),
    same,
  );
  let values, rows;
  let [wanted, shown, timer, busy] = ["", "", 0, false];

  function update() {
    values = {};
    for (const { field, element, read } of controls) {
      element.hidden = element.disabled = field.when?.(values) === false;
      if (!element.hidden) values[field.name] = read();
    }
    const before = wanted;
    wanted = JSON.stringify({ ...values, confirm: undefined });
    if (wanted !== before) {
      show(problem);
      if (command) show(same, commandBlock(command, values, note));
      if (preview) startPreview();
    }
    submit.disabled = values.confirm !== confirm || Boolean(preview && shown !== wanted);
  }

  function startPreview() {
    const mine = wanted;
    shown = "";
    clearTimeout(timer);
    previewed.ariaBusy = true;
    if (form.matches(":invalid")) return show(previewed);
    timer = setTimeout(async () => {
      const [answer] = await Promise.allSettled([preview(values)]);
      if (mine !== wanted) return;
      rows = answer.value?.rows;
      show(previewed, rows && previewTable(rows, answer.value.columns), answer.value?.remarks);
      previewed.ariaBusy = false;
      if (answer.reason) return refused(answer.reason);
      shown = mine;
      update();
    }, PREVIEW_AFTER_MS);
  }

  async function onsubmit(event) {
    event.preventDefault();
    if (busy) return;
    submit.ariaBusy = busy = true;
    show(problem);
    try {
      await send(values, rows);
      if (form.isConnected) dialog.close();
    } catch (error) {
      // The person may have closed the form, and must still learn that the act has failed.
      if (!dialog.open) open();
      if (form.isConnected) refused(error);
      else dialog.querySelector(".body").prepend(notice("bad", sentence(`${title}: ${error.message}`)));
    } finally {
      submit.ariaBusy = busy = false;
    }
  }

  function refused(error) {
    show(problem, notice("bad", sentence(error.message), remedy?.(error, reopen)));
    problem.scrollIntoView({ block: "nearest" });
  }

  function open() {
    openDialog(title, typeof intro === "string" ? h("p", intro) : intro, form);
  }

  function reopen() {
    wanted = "";
    update();
    open();
  }

  reopen();
}

function confirmation(name) {
  return { name: "confirm", label: ["Type ", h("b.exact", name), " to confirm"] };
}

function commandBlock(command, values, note) {
  let text;
  try {
    text = command(values);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    return h("p.muted", sentence(`no command does the same: ${error.message}`));
  }
  const caption = h("div.caption", "The same as a command", copyButton("Copy", text));
  return [caption, h("pre.command", { tabindex: 0 }, text), note && h("p", note)];
}

/** A field's element, and how its value is read. An empty number or time is undefined. */
function control(field, index) {
  const { label = capital(field.name), hint, when, options, half, type = "text", value, ...rest } = field;
  const id = `field-${index}`;
  const attributes = { id, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...rest };
  if (hint) attributes["aria-describedby"] = `${id}-hint`;
  function wrapped(read, ...content) {
    const element = h(half ? "fieldset.half" : "fieldset", content, hint && h("small", { id: `${id}-hint` }, hint));
    return { field, read, element };
  }
  const labelled = (input, read) => wrapped(() => read(input.value), h("label", { for: id }, h("span", label)), input);

  if (type === "checks") {
    const boxes = options.map((option) => h("input", { type: "checkbox", value: option }));
    const read = () => boxes.filter((box) => box.checked).map((box) => box.value);
    return wrapped(read, h("legend", label), h("div.checks", boxes.map((box) => h("label.check", box, box.value))));
  }
  if (type === "checkbox") {
    const box = h("input", { ...attributes, type, checked: value });
    return wrapped(() => box.checked, h("label.check", box, label));
  }
  if (options) return labelled(choice(attributes, options, value), String);
  if (type === "lines") return labelled(h("textarea", { rows: 2, ...attributes }, value), String);
  if (type === "number") {
    const input = h("input", { type, value, min: 0, max: Number.MAX_SAFE_INTEGER, ...attributes });
    return labelled(input, (text) => (text ? Number(text) : undefined));
  }
  if (type === "time") {
    const { input, meaning, read } = timeInput(attributes);
    return wrapped(read, h("label", { for: id }, h("span", label)), input, meaning);
  }
  return labelled(h("input", { type, value, ...attributes }), String);
}

/** The lines of a field of the type "lines" that are not empty, each as [name, value]. No "=" means the value null. */
export function pairs(text) {
  return text.split("\n").filter((line) => line.trim()).map((line) => {
    const [name, ...value] = line.split("=");
    return [name, value.length ? value.join("=") : null];
  });
}
