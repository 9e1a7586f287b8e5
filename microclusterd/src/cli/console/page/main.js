// Polls for updates every second, and shows the page that the URL fragment selects.
import * as activity from "./activity.js";
import * as backups from "./backups.js";
import * as data from "./data.js";
import { ask, el, failure, note, show, verdict } from "./dom.js";
import * as events from "./events.js";
import { health } from "./health.js";
import * as jobs from "./jobs.js";
import * as members from "./members.js";
import * as objects from "./objects.js";
import * as operations from "./operations.js";
import * as overview from "./overview.js";
import { applySearch, enableSearch } from "./search.js";
import { refreshSession, session, signedInAs } from "./session.js";
import * as users from "./users.js";

// A page has `live(seen, redraw)`, which returns its nodes for each look, or `open(content)`, which fills it once.
const pages = { overview, members, events, data, activity, operations, jobs, backups, users, objects };
// The permission that a page needs, and how to get it.
const GUARDED = {
  data: ["read_sql", "You have no SQL permissions. An admin can grant them."],
  activity: ["see_activity", "Only admins can see and cancel running statements."],
  users: ["manage_users", "Only admins can see and manage users."],
};
const INTERVAL = 1000;
const MOMENTS_MAX = 300;
const EVENTS_MAX = 200;

const [main, banner, title, contact, state] = ["main", "#banner", "#title", "#contact", "#state"]
  .map((selector) => document.querySelector(selector));
const seen = { now: Date.now(), cluster: null, error: null, isDenied: false, moments: [], events: [] };
/** Each visit to a page gets a new element, so that a late response cannot replace the next page. */
let content = el("div");

const current = () => (Object.hasOwn(pages, location.hash.slice(1)) ? location.hash.slice(1) : "overview");

function redraw() {
  const page = pages[current()];
  const { kind, headline, problems } = health(seen);
  show(banner, kind === "bad" || (kind && page === overview) ? verdict(headline, problems, kind) : []);
  if (!page.live || !seen.cluster) return;
  show(content, page.live(seen, redraw));
  applySearch(content);
}

const isOffered = (name) => !GUARDED[name] || session.may[GUARDED[name][0]];

async function showSession() {
  if (!await refreshSession()) return;
  document.querySelector("#user").textContent = signedInAs();
  for (const name of Object.keys(GUARDED)) document.querySelector(`nav [href='#${name}']`).hidden = !isOffered(name);
  navigate();
}

/** Without a quorum, the cluster may not know the user's permissions. The pages do not wait for them. */
async function awaitSession() {
  await showSession();
  if (!session.isKnown) setTimeout(awaitSession, INTERVAL);
}

async function navigate() {
  const name = current();
  for (const link of document.querySelectorAll("nav a")) {
    if (link.hash === `#${name}`) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  document.querySelector("nav [aria-current]").scrollIntoView({ block: "nearest", inline: "center" });
  const visit = el("div", { class: "page" }, note("Loading…"));
  content.remove();
  content = main.appendChild(visit);
  redraw();
  if (session.isKnown && !isOffered(name)) {
    const heading = document.querySelector("nav [aria-current]").textContent;
    content.replaceChildren(el("h1", {}, heading), note(GUARDED[name][1]));
    return;
  }
  try {
    await pages[name].open?.(visit);
  } catch (error) {
    visit.replaceChildren(failure(error));
  }
}

async function look() {
  try {
    const [moment, event] = [seen.moments.at(-1)?.number ?? 0, seen.events.at(-1)?.number ?? 0];
    const news = await ask(`live?moment=${moment}&event=${event}`);
    seen.now = Date.parse(news.now);
    [seen.error, seen.isDenied] = [news.error, news.is_denied];
    seen.cluster = news.cluster ?? seen.cluster;
    seen.moments = [...seen.moments, ...news.moments].slice(-MOMENTS_MAX);
    seen.events = [...seen.events, ...news.events].slice(-EVENTS_MAX);
  } catch (error) {
    seen.error = error.message;
  }
  const { cluster } = seen;
  const { kind, state: text } = health(seen);
  state.className = kind;
  if (state.textContent !== text) state.textContent = text;
  if (cluster) {
    const name = cluster.name ?? "Unnamed cluster";
    title.textContent = name;
    title.title = cluster.name ? "" : "To name it: microctl cluster settings --name NAME";
    contact.textContent = seen.error ? "" : `via ${cluster.contact}`;
    document.title = `${kind === "good" ? "" : "⚠ "}${name} – microcluster`;
  }
  redraw();
}

async function run() {
  // A page that nobody sees asks again when it is seen.
  if (!document.hidden) await look();
  setTimeout(run, INTERVAL);
}

addEventListener("hashchange", () => {
  navigate();
  showSession();
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
});
document.querySelector(".skip").addEventListener("click", (event) => {
  // The address names the page.
  event.preventDefault();
  main.focus();
});
enableSearch(main);
run();
awaitSession();
navigate();
// Without an API server, and without the right to read its objects, there is no such page.
ask("objects").then((kinds) => {
  document.querySelector("nav [href='#objects']").hidden = kinds.length === 0;
}, () => {});
