// Opens the page that the address names, and keeps it fresh while the tab is visible.
//
// A page is a function of a visit. It returns a `title`, optional `tools` that are drawn once, and `draw`, which asks
// the node and returns the page's content. `visit.change` sets parameters of the address and draws the page again.

import { actorsPage } from "./actors.js";
import { ApiError, get, keepToken } from "./api.js";
import { chaosPage } from "./chaos.js";
import { askForToken } from "./dialogs.js";
import { h, show } from "./dom.js";
import { eventsPage } from "./events.js";
import { sentence } from "./format.js";
import { groupPage, groupsPage } from "./groups.js";
import { jobPage, jobsPage } from "./jobs.js";
import { onKey } from "./keys.js";
import { healthBadge, loadOverview, overviewPage } from "./overview.js";
import { address, badge, button, link, notice } from "./parts.js";
import { queuePage, queuesPage } from "./queues.js";
import { recordsPage } from "./records.js";
import { schemasPage, subjectPage } from "./schemas.js";
import { topicPage, topicsPage } from "./topics.js";
import { transactionsPage } from "./transactions.js";

const PAUSE_MS = 400;
const PAGES = new Map(Object.entries({
  "": overviewPage,
  topics: topicsPage,
  topic: topicPage,
  records: recordsPage,
  schemas: schemasPage,
  subject: subjectPage,
  groups: groupsPage,
  group: groupPage,
  queues: queuesPage,
  queue: queuePage,
  transactions: transactionsPage,
  jobs: jobsPage,
  job: jobPage,
  actors: actorsPage,
  events: eventsPage,
  chaos: chaosPage,
}));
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
      // Asking again cannot mend a bad request or a missing token.
      if (error.status === 400 || error.status === 401) return;
    }
    if (mine === round) timer = setTimeout(run, PAUSE_MS);
  };
}

let page;

const refreshPage = repeated(
  () => page.draw(),
  (content) => {
    show(part("trouble"));
    show(part("page"), content);
  },
  (error) => {
    const remedy = error.status === 401 && button("Enter the token", () => askForToken(), "primary");
    show(part("trouble"), notice(remedy ? "warn" : "bad", sentence(error.message), remedy));
  },
);

const refreshHealth = repeated(
  loadOverview,
  (cluster) => show(part("health"), healthBadge(cluster)),
  (error) => show(part("health"), error.status === 401 ? badge("Locked") : badge("No answer", "bad")),
);

async function showAccess() {
  const asked = [get("access"), get("chaos"), get("subjects", { limit: 1 })];
  const [access, chaos, subjects] = await Promise.allSettled(asked);
  document.querySelector("nav a[href='#/schemas']").hidden = subjects.value?.off ?? subjects.reason?.status === 401;
  part("token").hidden = Boolean(access.value?.write);
  document.querySelector("nav a[href='#/chaos']").hidden = !chaos.value?.enabled;
}

function takeToken() {
  if (!location.hash.startsWith("#token=")) return;
  keepToken(location.hash.slice("#token=".length));
  history.replaceState(null, "", "#/");
}

function openPage() {
  takeToken();
  const [asked, query] = location.hash.slice(2).split("?");
  const name = PAGES.has(asked) ? asked : "";
  const parameters = Object.fromEntries(new URLSearchParams(query));
  function change(changed) {
    history.replaceState(null, "", address(name, Object.assign(parameters, changed)));
    refreshPage();
  }
  page = PAGES.get(name)({ parameters, change });
  const trail = (page.trail ?? []).map((step) => [link(...step), h("span.muted", " / ")]);
  document.title = `${page.title} · Logeion`;
  part("heading").replaceChildren(h("h1", trail, page.title), page.tools ?? "");
  for (const tab of document.querySelectorAll("nav a")) {
    tab.ariaCurrent = tab.hash === address(page.trail?.[0][1] ?? name) ? "page" : null;
  }
  show(part("trouble"));
  show(part("page"), h("div.empty.loading", "Loading…"));
  refreshAll();
}

function refreshAll() {
  refreshPage();
  refreshHealth();
  if (!document.hidden) showAccess();
}

function switchTheme() {
  const { dataset } = document.documentElement;
  const dark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  dataset.theme = localStorage.theme = dark ? "light" : "dark";
}

document.documentElement.dataset.theme = localStorage.theme ?? "";
part("theme").onclick = switchTheme;
part("token").onclick = () => askForToken();
document.addEventListener("keydown", onKey);
document.addEventListener("visibilitychange", refreshAll);
window.addEventListener("token", refreshAll);
window.addEventListener("hashchange", () => {
  document.querySelector("dialog").close();
  openPage();
  document.querySelector("main").focus({ preventScroll: true });
});
openPage();
