// The subjects of the schema registry, and one subject with the difference between two of its versions.

import { get } from "./api.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { card, choice, detail, empty, link, listing, noneSeen, pager, table, tiles } from "./parts.js";

const TYPES = { AVRO: "Avro", JSON: "JSON Schema", PROTOBUF: "Protobuf" };
const TONES = { "+": "good", "-": "bad", "@": "muted" };
// A browser needs long to lay out more lines than this.
const LINES_MAX = 3000;

const off = () => card("", empty("This node runs no schema registry.", "logeion up --registry-port 8081"));

export function schemasPage(visit) {
  async function draw() {
    const list = await get("subjects", listing(visit));
    if (list.off) return off();
    const command = "logeion schema register SUBJECT FILE";
    if (!list.total) return card("", await noneSeen(visit, "subject", "There are no schemas yet.", command));
    const rows = table(list.rows, "subject", [
      ["Subject", (row) => link(row.subject, "subject", { name: row.subject }), "name"],
      ["Type", (row) => TYPES[row.type] ?? row.type],
      ["Compatibility", "level", "wide"],
      detail("Versions", "versions"),
      ["Latest", "version", "number"],
      ["Id", "id", "number.wide"],
    ]);
    return card("", [rows, pager(visit, list)]);
  }
  return { filter: "Filter subjects", draw };
}

export function subjectPage(visit) {
  const { name } = visit.parameters;
  let last;

  async function draw() {
    const { version, against } = visit.parameters;
    // A version never changes, so it is asked for once.
    const view = (last ??= {});
    view.found ??= await get("subject", { name, version, against });
    if (view.found.off) return off();
    const { found } = view;
    const references = table(found.references, "name", [
      ["Name", "name", "name"],
      ["Subject", (row) => link(row.subject, "subject", { name: row.subject, version: row.version }), "name"],
      ["Version", "version", "number"],
    ]);
    const type = TYPES[found.type] ?? found.type;
    const level = found.level.replace("_", " ");
    return [
      tiles(["Type", type], ["Compatibility", level], ["Version", found.version], ["Id", found.id]),
      found.versions.length > 1 && card("Changes", changes(found), chooser(found, show)),
      card(`Version ${found.version}`, block(found.lines, () => "")),
      found.references.length > 0 && card("References", references),
    ];
  }
  function show(parameters) {
    last = undefined;
    visit.change(parameters);
  }
  return { title: name ?? "", draw, forget: () => (last = undefined) };
}

function chooser(found, show) {
  const versions = Object.fromEntries(found.versions.map((number) => [number, `version ${number}`]));
  const olds = found.against ? versions : { 0: "nothing", ...versions };
  const against = (event) => show({ version: found.version, against: event.target.value });
  const version = (event) => show({ version: event.target.value, against: "" });
  return h("div.versions", { "data-key": `${found.against} ${found.version}` },
    h("label", "from", choice({ "aria-label": "Old version", onchange: against }, olds, String(found.against))),
    h("label", "to", choice({ "aria-label": "New version", onchange: version }, versions, String(found.version))),
  );
}

function changes({ against, difference }) {
  if (difference.length) return block(difference, (line) => TONES[line[0]] ?? "");
  return empty(against ? "The texts of these versions are the same." : "This is the first version.");
}

function block(lines, toneOf) {
  const rest = lines.length > LINES_MAX && `… and ${count(lines.length - LINES_MAX)} more lines: see logeion schema`;
  const shown = lines.slice(0, LINES_MAX).map((line) => h(`div.${toneOf(line)}`, line || " "));
  return h("pre.lines", { tabindex: 0 }, shown, rest && h("div.muted", rest));
}
