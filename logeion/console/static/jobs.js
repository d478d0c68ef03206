// The programs of `logeion run`, and the instances of each.

import { get } from "./api.js";
import { h, show } from "./dom.js";
import { count, short } from "./format.js";
import { badge, card, empty, filter, link, listing, noneSeen, notice, offered, onDemand, pager, table } from "./parts.js";

const TONES = { running: "good", finished: "plain", stopped: "plain", failed: "bad", lost: "bad", unknown: "bad" };
const state = (text) => badge(text, TONES[text] ?? "warn");
const alive = (runner) => runner.state === "running" || runner.state === "paused";
// A figure has its column while any row has a value.
const FIGURES = [
  ["In/s", (figures) => figures.in_per_s, short, "number.wide"],
  ["Out/s", (figures) => figures.out_per_s, short, "number.wide"],
  ["Lag", (figures) => figures.lag, count, "number"],
  ["Failed", (figures) => figures.failed, count, "number.wide"],
  ["Handler", (figures) => figures.handler_ms, (ms) => `${Number(ms.toPrecision(3))} ms`, "number.wide"],
  ["Late", (figures) => figures.late || null, count, "number.wide"],
  ["Restoring", (figures) => figures.restoring || null, count, "number.wide"],
];

const pauseJob = onDemand("./job_acts.js", "pauseJob");
const restartJob = onDemand("./job_acts.js", "restartJob");
const resumeJob = onDemand("./job_acts.js", "resumeJob");
const scaleJob = onDemand("./job_acts.js", "scaleJob");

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
  const tools = h("div.row");
  async function draw() {
    const job = (await get("jobs", { match: name, limit: 1000 })).rows.find((row) => row.name === name);
    show(tools, job && buttons(job));
    if (!job) return card("", await noneSeen("programs", "There is no program of this name."));
    const rows = job.runners.flatMap((runner) => runner.instances.map((instance) => ({
      ...instance,
      id: `${job.name}.${runner.host}.${instance.number}`,
      state: runner.state === "lost" ? "lost" : instance.state,
      figures: runner.state === "lost" ? null : instance.figures,
    })));
    const none = job.state === "unknown" ? "The instances are unknown." : "No host runs this program.";
    const restarting = job.runners.filter((runner) => alive(runner) && runner.restarting).map(({ host }) => host);
    return [
      restarting.length > 0 && notice("plain", `A restart is under way on ${restarting.join(", ")}.`),
      job.problem !== "" && notice("bad", job.problem),
      card("Instances", rows.length ? instanceTable(rows) : empty(none)),
    ];
  }
  return { title: name, trail: [["Programs", "jobs"]], tools, draw };
}

function buttons({ name, runners, may }) {
  const offer = (text, form, concerned) =>
    concerned.length > 0 && offered(may, ["control", text, () => form(name, concerned)]);
  const those = (wanted) => runners.filter((runner) => runner.state === wanted);
  return [
    offer("Restart", restartJob, those("running")),
    offer("Pause", pauseJob, those("running")),
    offer("Resume", resumeJob, those("paused")),
    offer("Scale", scaleJob, runners.filter(alive)),
  ];
}

function figureColumns(rows) {
  return FIGURES.flatMap(([head, read, format, style]) => {
    const has = (row) => row.figures && read(row.figures) !== null;
    return rows.some(has) ? [[head, (row) => (has(row) ? format(read(row.figures)) : "–"), style]] : [];
  });
}

function jobTable(rows) {
  const known = (cell) => (row) => (row.state === "unknown" ? "–" : cell(row));
  return table(rows, (row) => row.name, [
    ["Program", (row) => link(row.name, "job", { name: row.name }), "name"],
    ["State", (row) => state(row.state)],
    ["Running", known((row) => `${count(row.running)} of ${count(row.wanted)}`), "number"],
    ["Hosts", known((row) => count(row.runners.filter(alive).length)), "number.wide"],
    ["Restarts", known((row) => count(row.restarts)), "number"],
    ...figureColumns(rows),
    ["Problem", (row) => row.problem, "wide"],
  ]);
}

function instanceTable(rows) {
  return table(rows, (row) => row.id, [
    ["Instance", (row) => row.id, "name"],
    ["State", (row) => state(row.state)],
    ["Pid", (row) => row.pid || "", "number.wide"],
    ["Restarts", (row) => count(row.restarts), "number"],
    ...figureColumns(rows),
    ["Last error", (row) => row.last_error, "wide"],
  ]);
}
