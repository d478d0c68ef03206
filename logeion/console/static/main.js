// Opens the page that the address names, and keeps it fresh while the tab is visible.
//
// A page is a function of a visit. It returns a `title` unless its tab has it, a `filter`'s label or `tools` that are
// drawn once, and `draw`, which asks the node and returns the page's content, or undefined if nothing has changed. A
// page that keeps an answer also has `forget`, so that it asks again. `visit.change` sets parameters of the address and
// draws the page again.
//
// Each file and each question delays the first paint. So the first page gets only the modules that it draws with, and
// asks alone. The header's questions and all other modules follow.

import { ApiError, get, getCalmly, loadModule } from "./api.js";
import { h, show } from "./dom.js";
import { sentence } from "./format.js";
import { onKey } from "./keys.js";
import { account, canLogIn, takeToken, unlock } from "./login.js";
import { address, badge, filter, link, notice } from "./parts.js";

const PAUSE_MS = 400;
// The header waits at most this long for a slow first page.
const ALONE_MS = 1_000;
// The page "x" is the function `xPage` of x.js. The page of one item is in the module of its list.
const LISTS = {
  topic: "topics", subject: "schemas", group: "groups", queue: "queues", job: "jobs", mirror: "mirrors", node: "nodes",
};
const PAGES = [
  "", "records", "record", "letters", "transactions", "access", "actors", "events", "chaos",
  ...Object.entries(LISTS).flat(),
];
const fileOf = (name) => `./${LISTS[name] ?? (name || "overview")}.js`;
// The modules that only `onDemand` names.
const ACTS = ["./group_acts.js", "./job_acts.js", "./mute_acts.js"];
const part = (id) => document.getElementById(id);

/** Repeats `load` while the tab is visible. The returned function starts again, and drops an answer under way. */
function repeated(load, onResult, onError) {
  let round = 0;
  let timer;
  return async function run() {
    const mine = ++round;
    clearTimeout(timer);
    if (document.hidden) return;
    try {
      const result = await load();
      if (mine === round) onResult(result);
    } catch (error) {
      if (mine === round) onError(error);
      if (!(error instanceof ApiError)) throw error;
      // Asking again cannot mend a bad request, a missing token or a missing right.
      if ([400, 401, 403].includes(error.status)) return;
    }
    if (mine === round) timer = setTimeout(run, PAUSE_MS);
  };
}

// The promise of the open page.
let page;
let access = {};

const refreshPage = repeated(
  async () => (await page).draw(),
  (content) => {
    show(part("trouble"));
    if (content !== undefined) show(part("page"), content);
  },
  refused,
);

async function refused(error) {
  const shown = page;
  const barred = error.status === 401 || error.status === 403;
  if (barred) {
    show(part("page"));
    await showAccess();
  }
  if (page !== shown) return;
  // The node's own words name only the token.
  const text = error.status === 401 && canLogIn(access) && !access.ended ? "this page needs a login" : error.message;
  show(part("trouble"), notice(barred ? "warn" : "bad", sentence(text), unlock(error, access)));
}

let overview;

const refreshHealth = repeated(
  async () => {
    overview ??= await loadModule("./overview.js");
    return overview.loadOverview();
  },
  (cluster) => {
    show(part("health"), overview.healthBadge(cluster));
    offer("mirrors", cluster.has_mirrors);
  },
  (error) => {
    show(part("health"), error.status === 401 ? badge("Locked") : badge("No answer", "bad"));
    // A page that keeps its answer would not notice that the login has ended.
    if (error.status === 401) askAgain();
  },
);

const tabOf = (name) => document.querySelector(`nav a[href='#/${name}']`);
const offer = (name, shown) => (tabOf(name).hidden = !shown);

/** Shows who the visitor is, and the pages that this visitor may see. */
async function showAccess() {
  access = await getCalmly("access").catch(() => access);
  if (!access.may) return;
  const mayAny = (...rights) => rights.some((right) => access.may.includes(`see_${right}`));
  show(part("account"), account(access));
  offer("nodes", mayAny("disks", "reassignments"));
  offer("access", mayAny("users", "acls", "quotas"));
  offer("actors", mayAny("actors"));
}

/** Shows the pages of the features that are switched on. */
async function showFeatures() {
  const [chaos, subjects] = await Promise.allSettled([get("chaos"), get("subjects", { limit: 1 })]);
  offer("chaos", chaos.value?.enabled);
  offer("schemas", !(subjects.value?.off ?? subjects.reason?.status === 401));
}

/** Resolves when the page has drawn its first answer or error. */
function openPage() {
  takeToken();
  const [asked, query] = location.hash.slice(2).split("?");
  const name = PAGES.includes(asked) ? asked : "";
  const parameters = Object.fromEntries(new URLSearchParams(query));
  function change(changed) {
    history.replaceState(null, "", address(name, Object.assign(parameters, changed)));
    refreshPage();
  }
  const visit = { parameters, change };
  const opening = loadModule(fileOf(name)).then(
    (module) => module[`${name || "overview"}Page`](visit),
    (error) => ({ title: "Not loaded", draw: () => Promise.reject(error) }),
  );
  page = opening;
  opening.then((opened) => page === opening && showHeading(name, visit, opened));
  part("heading").replaceChildren();
  show(part("trouble"));
  show(part("page"), h("div.empty.loading", "Loading…"));
  return refreshPage();
}

function showHeading(name, visit, { title = tabOf(name)?.text, trail = [], tools = [], filter: label }) {
  if (LISTS[name]) trail = [[tabOf(LISTS[name]).text, LISTS[name]]];
  const steps = trail.map((step) => [link(...step), h("span.muted", " / ")]);
  document.title = `${title} · Logeion`;
  part("heading").replaceChildren(h("h1", steps, title), ...[label ? filter(visit, label) : tools].flat());
  for (const tab of document.querySelectorAll("nav a")) {
    tab.ariaCurrent = tab.hash === address(trail[0]?.[1] ?? name) ? "page" : null;
  }
}

function askAgain() {
  page.then((opened) => opened.forget?.());
  refreshPage();
}

function refreshHeader() {
  refreshHealth();
  if (document.hidden) return;
  showAccess();
  showFeatures();
}

async function start() {
  await new Promise((goOn) => {
    setTimeout(goOn, ALONE_MS);
    openPage().finally(() => requestAnimationFrame(() => setTimeout(goOn)));
  });
  refreshHeader();
  // An open console then needs no more files of its node, which may stop or get another release.
  Promise.allSettled([...PAGES.map(fileOf), ...ACTS].map(loadModule));
}

function switchTheme() {
  const { dataset } = document.documentElement;
  const dark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  dataset.theme = localStorage.theme = dark ? "light" : "dark";
}

document.documentElement.dataset.theme = localStorage.theme ?? "";
part("theme").onclick = switchTheme;
document.addEventListener("keydown", onKey);
document.addEventListener("visibilitychange", () => {
  refreshPage();
  refreshHeader();
});
window.addEventListener("token", () => {
  openPage();
  refreshHeader();
});
window.addEventListener("acted", askAgain);
window.addEventListener("hashchange", () => {
  document.querySelector("dialog").close();
  openPage();
  refreshHeader();
  document.querySelector("main").focus({ preventScroll: true });
});
start();
