// The programs of `logeion run`, and the instances of each.

import { get } from "./api.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { badge, card, empty, filter, link, listing, noneSeen, notice, pager, table } from "./parts.js";

const TONES = { running: "good", finished: "plain", stopped: "plain", failed: "bad", lost: "bad", unknown: "bad" };
const state = (text) => badge(text, TONES[text] ?? "warn");

export function jobsPage(visit) {
  async function draw() {
    const list = await get("jobs", listing(visit));
    const none = visit.parameters.match
      ? ["No program has this in its name."]
      : ["No program runs.", "logeion run --name billing -n 4 -- python billing.py"];
    const content = list.total ? [jobTable(list.rows), pager(visit, list)] : await noneSeen("programs", ...none);
    return card("Programs", content);
  }
  return { title: "Programs", tools: filter(visit, "Filter programs"), draw };
}

export function jobPage({ parameters: { name } }) {
  async function draw() {
    const job = (await get("jobs", { match: name, limit: 1000 })).rows.find((row) => row.name === name);
    if (!job) return card("", await noneSeen("programs", "There is no program of this name."));
    const rows = job.runners.flatMap((runner) => runner.instances.map((instance) => ({
      ...instance,
      id: `${job.name}.${runner.host}.${instance.number}`,
      state: runner.state === "lost" ? "lost" : instance.state,
    })));
    const none = job.state === "unknown" ? "The instances are unknown." : "No host runs this program.";
    return [
      job.problem !== "" && notice("bad", job.problem),
      card("Instances", rows.length ? instanceTable(rows) : empty(none)),
      notice("plain", "To restart, pause or scale the program, see", h("code", "logeion job --help")),
    ];
  }
  return { title: name, trail: [["Programs", "jobs"]], draw };
}

function jobTable(rows) {
  const known = (cell) => (row) => (row.state === "unknown" ? "–" : cell(row));
  const alive = (runner) => runner.state === "running" || runner.state === "paused";
  return table(rows, (row) => row.name, [
    ["Program", (row) => link(row.name, "job", { name: row.name }), "name"],
    ["State", (row) => state(row.state)],
    ["Running", known((row) => `${count(row.running)} of ${count(row.wanted)}`), "number"],
    ["Hosts", known((row) => count(row.runners.filter(alive).length)), "number.wide"],
    ["Restarts", known((row) => count(row.restarts)), "number"],
    ["Problem", (row) => row.problem, "wide"],
  ]);
}

function instanceTable(rows) {
  return table(rows, (row) => row.id, [
    ["Instance", (row) => row.id, "name"],
    ["State", (row) => state(row.state)],
    ["Pid", (row) => row.pid || "", "number.wide"],
    ["Restarts", (row) => count(row.restarts), "number"],
    ["Last error", (row) => row.last_error, "wide"],
  ]);
}
