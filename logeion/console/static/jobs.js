// The programs of `logeion run`, and the instances of each.

import { get } from "./api.js";
import { h, show } from "./dom.js";
import { count, short, unlessZero } from "./format.js";
import {
  badge, card, detail, empty, figure, linkTo, listing, listTable, noneSeen, notice, offered, onDemand, wholeTable,
} from "./parts.js";

const TONES = { running: "good", finished: "plain", stopped: "plain", failed: "bad", lost: "bad", unknown: "bad" };
const stateOf = ({ state }) => badge(state, TONES[state] ?? "warn");
const alive = (runner) => runner.state === "running" || runner.state === "paused";
const FIGURES = [
  detail("In/s", "in_per_s", short),
  detail("Out/s", "out_per_s", short),
  figure("Lag", "lag"),
  detail("Failed", "failed"),
  detail("Handler", "handler_ms", (ms) => (ms === null ? "–" : `${Number(ms.toPrecision(3))} ms`)),
  detail("Late", "late", unlessZero),
  detail("Restoring", "restoring", unlessZero),
];

const { pauseJob, restartJob, resumeJob, scaleJob } = onDemand("./job_acts.js");

export function jobsPage(visit) {
  async function draw() {
    const list = await get("jobs", listing(visit));
    return card("Programs", list.total
      ? jobTable(visit, list)
      : await noneSeen(visit, "program", "No program runs.", "logeion run --name billing -n 4 -- python billing.py"));
  }
  return { filter: "Filter programs", draw };
}

export function jobPage(visit) {
  const { name } = visit.parameters;
  const tools = h("div.row");
  async function draw() {
    const job = (await get("jobs", { match: name, limit: 1000 })).rows.find((row) => row.name === name);
    show(tools, job && buttons(job));
    if (!job) return card("", await noneSeen(visit, "program", "There is no program of this name."));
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
      card("Instances", rows.length ? instanceTable(visit, rows) : empty(none)),
    ];
  }
  return { title: name, tools, draw };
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

/** A figure has its column while any row has a value. */
function figureColumns(rows) {
  return FIGURES
    .map(([head, cell, style, by]) => [head, ({ figures }) => (figures ? cell(figures) : "–"), style, `figures.${by}`])
    .filter(([, cell]) => rows.some((row) => cell(row) !== "–"));
}

function jobTable(visit, list) {
  const known = (cell) => (row) => (row.state === "unknown" ? "–" : cell(row));
  return listTable(visit, list, "name", [
    ["Program", linkTo("job"), "name", "name"],
    ["State", stateOf, "", "rank"],
    ["Running", known((row) => `${count(row.running)} of ${count(row.wanted)}`), "number", "running"],
    ["Hosts", known((row) => count(row.runners.filter(alive).length)), "number.wide"],
    ["Restarts", known((row) => count(row.restarts)), "number", "restarts"],
    ...figureColumns(list.rows),
    ["Problem", "problem", "wide"],
  ]);
}

function instanceTable(visit, rows) {
  return wholeTable(visit, "instances", rows, "id", [
    ["Instance", "id", "name"],
    ["State", stateOf, "", "state"],
    ["Pid", (row) => row.pid || "", "number.wide"],
    figure("Restarts", "restarts"),
    ...figureColumns(rows),
    ["Last error", "last_error", "wide"],
  ]);
}
