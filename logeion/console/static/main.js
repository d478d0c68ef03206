// Opens the page that the address names, and keeps it fresh while the tab is visible.
//
// A page is a function of a visit. It returns a `title`, optional `tools` that are drawn once, and `draw`, which asks
// the node and returns the page's content, or undefined if nothing has changed. A page that keeps an answer also has
// `forget`, so that it asks again. `visit.change` sets parameters of the address and draws the page again.

import { accessPage } from "./access.js";
import { actorsPage } from "./actors.js";
import { ApiError, get, getCalmly } from "./api.js";
import { chaosPage } from "./chaos.js";
import { dialog } from "./dialogs.js";
import { h, show } from "./dom.js";
import { eventsPage } from "./events.js";
import { sentence } from "./format.js";
import { groupPage, groupsPage } from "./groups.js";
import { jobPage, jobsPage } from "./jobs.js";
import { onKey } from "./keys.js";
import { account, canLogIn, takeToken, unlock } from "./login.js";
import { nodePage, nodesPage } from "./nodes.js";
import { healthBadge, loadOverview, overviewPage } from "./overview.js";
import { address, badge, link, notice } from "./parts.js";
import { queuePage, queuesPage } from "./queues.js";
import { recordPage } from "./record.js";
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
  record: recordPage,
  schemas: schemasPage,
  subject: subjectPage,
  groups: groupsPage,
  group: groupPage,
  queues: queuesPage,
  queue: queuePage,
  transactions: transactionsPage,
  jobs: jobsPage,
  job: jobPage,
  nodes: nodesPage,
  node: nodePage,
  access: accessPage,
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
      // Asking again cannot mend a bad request, a missing token or a missing right.
      if ([400, 401, 403].includes(error.status)) return;
    }
    if (mine === round) timer = setTimeout(run, PAUSE_MS);
  };
}

let page;
let access = {};

const refreshPage = repeated(
  () => page.draw(),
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

const refreshHealth = repeated(
  loadOverview,
  (cluster) => show(part("health"), healthBadge(cluster)),
  (error) => {
    show(part("health"), error.status === 401 ? badge("Locked") : badge("No answer", "bad"));
    // A page that keeps its answer would not notice that the login has ended.
    if (error.status === 401) askAgain();
  },
);

const offer = (name, shown) => (document.querySelector(`nav a[href='#/${name}']`).hidden = !shown);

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
  part("heading").replaceChildren(h("h1", trail, page.title), ...[page.tools ?? []].flat());
  for (const tab of document.querySelectorAll("nav a")) {
    tab.ariaCurrent = tab.hash === address(page.trail?.[0][1] ?? name) ? "page" : null;
  }
  show(part("trouble"));
  show(part("page"), h("div.empty.loading", "Loading…"));
  refreshAll();
}

function askAgain() {
  page.forget?.();
  refreshPage();
}

function refreshAll() {
  refreshPage();
  refreshHealth();
  if (document.hidden) return;
  showAccess();
  showFeatures();
}

function switchTheme() {
  const { dataset } = document.documentElement;
  const dark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  dataset.theme = localStorage.theme = dark ? "light" : "dark";
}

document.documentElement.dataset.theme = localStorage.theme ?? "";
part("theme").onclick = switchTheme;
document.addEventListener("keydown", onKey);
document.addEventListener("visibilitychange", refreshAll);
window.addEventListener("token", openPage);
window.addEventListener("acted", askAgain);
window.addEventListener("hashchange", () => {
  dialog.close();
  openPage();
  document.querySelector("main").focus({ preventScroll: true });
});
openPage();
