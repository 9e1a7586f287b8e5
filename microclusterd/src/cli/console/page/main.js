// Polls for updates every second, and shows the page that the URL fragment selects.
import * as activity from "./activity.js";
import * as backups from "./backups.js";
import * as data from "./data.js";
import { closeDialogs } from "./dialog.js";
import { ask, el, note, pause, show, verdict } from "./dom.js";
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
const SESSION_INTERVAL = 2000;
const OBJECTS_INTERVAL = 5000;
const MOMENTS_MAX = 300;
const EVENTS_MAX = 200;

const [main, banner, title, contact, state] = ["main", "#banner", "#title", "#contact", "#state"]
  .map((selector) => document.querySelector(selector));
/** `cluster` and `events` are `null` while they are unknown. */
const seen = {
  now: Date.now(), cluster: null, error: null, isDisconnected: false, exclusion: null, moments: [], events: null,
};
/** Whether the pages have started, and so may hold data of the cluster. */
let hasStarted = false;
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

/** Without a quorum, the cluster may not know the user's permissions. The pages do not wait for them. */
async function followSession() {
  for (; ; await pause(SESSION_INTERVAL)) {
    const before = { ...session };
    if (document.hidden || !await refreshSession()) continue;
    if (before.isKnown && JSON.stringify(before.sql) !== JSON.stringify(session.sql)) {
      closeDialogs();
      data.forget();
    }
    document.querySelector("#user").textContent = signedInAs();
    for (const name of Object.keys(GUARDED)) document.querySelector(`nav [href='#${name}']`).hidden = !isOffered(name);
    navigate();
  }
}

/** Without an API server, and without the permission to list its objects, there is no such page. */
async function offerObjects() {
  for (; ; await pause(OBJECTS_INTERVAL)) {
    const kinds = document.hidden ? null : await ask("objects").catch(() => null);
    if (!kinds) continue;
    document.querySelector("nav [href='#objects']").hidden = kinds.length === 0;
    return;
  }
}

function navigate() {
  if (!hasStarted) return;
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
  pages[name].open?.(visit);
}

async function look() {
  try {
    const [moment, event] = [seen.moments.at(-1)?.number ?? 0, seen.events?.at(-1)?.number ?? 0];
    const news = await ask(`live?moment=${moment}&event=${event}`);
    seen.now = Date.parse(news.now);
    [seen.error, seen.isDisconnected, seen.exclusion] = [news.error, false, news.exclusion];
    seen.cluster = news.cluster ?? seen.cluster;
    seen.moments = [...seen.moments, ...news.moments].slice(-MOMENTS_MAX);
    if (news.events) seen.events = [...seen.events ?? [], ...news.events].slice(-EVENTS_MAX);
  } catch (error) {
    [seen.error, seen.isDisconnected] = [error.message, true];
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

/** Continues in a hidden tab, so that a revocation also clears that. */
async function run() {
  for (; ; await pause(INTERVAL)) {
    await look();
    if (seen.exclusion && hasStarted) {
      // A reload discards everything: results, dialogs, downloads and responses that are on their way.
      location.reload();
      return;
    }
    if (seen.exclusion || hasStarted) continue;
    hasStarted = true;
    document.querySelector("nav").hidden = false;
    navigate();
    followSession();
    offerObjects();
  }
}

addEventListener("hashchange", () => {
  closeDialogs();
  navigate();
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
