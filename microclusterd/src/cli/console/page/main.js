// Polls for updates every second, and shows the page that the URL fragment selects.
import * as backups from "./backups.js";
import * as data from "./data.js";
import { ask, el, failure, note, show } from "./dom.js";
import * as events from "./events.js";
import * as jobs from "./jobs.js";
import * as members from "./members.js";
import * as objects from "./objects.js";
import * as overview from "./overview.js";
import { applySearch, enableSearch } from "./search.js";
import { refreshSession, session, signedInAs } from "./session.js";
import * as users from "./users.js";

// A page has `live(seen, redraw)`, which returns its nodes for each look, or `open(content)`, which fills it once.
const pages = { overview, members, events, data, jobs, backups, users, objects };
// The permission that a page needs, and how to get it.
const GUARDED = {
  data: ["read_sql", "You have no SQL permissions. An admin can grant them."],
  users: ["manage_users", "Only admins can see and manage users."],
};
const INTERVAL = 1000;
const MOMENTS_MAX = 300;
const EVENTS_MAX = 200;

const content = document.querySelector("main");
const [title, contact, state] = ["#title", "#contact", "#state"].map((id) => document.querySelector(id));
const seen = { now: Date.now(), cluster: null, error: null, moments: [], events: [] };

const current = () => (Object.hasOwn(pages, location.hash.slice(1)) ? location.hash.slice(1) : "overview");

function redraw() {
  const page = pages[current()];
  if (!page.live || !(seen.cluster || seen.error)) return;
  // What a member has said earlier may be wrong by now. The overview says so itself.
  const isStale = seen.error && page !== overview;
  const warning = isStale ? [failure(new Error(`No member responds, so this page is stale: ${seen.error}`))] : [];
  show(content, warning, page.live(seen, redraw));
  applySearch(content);
}

const isOffered = (name) => !GUARDED[name] || session.may[GUARDED[name][0]];

async function showSession() {
  await refreshSession();
  document.querySelector("#user").textContent = signedInAs();
  for (const name of Object.keys(GUARDED)) document.querySelector(`nav [href='#${name}']`).hidden = !isOffered(name);
}

async function navigate() {
  const name = current();
  for (const link of document.querySelectorAll("nav a")) {
    if (link.hash === `#${name}`) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  document.querySelector("nav [aria-current]").scrollIntoView({ block: "nearest", inline: "center" });
  content.replaceChildren();
  redraw();
  await showSession();
  if (current() !== name) return;
  redraw();
  if (session.isKnown && !isOffered(name)) {
    const heading = document.querySelector("nav [aria-current]").textContent;
    content.replaceChildren(el("h1", {}, heading), note(GUARDED[name][1]));
    return;
  }
  try {
    await pages[name].open?.(content);
  } catch (error) {
    if (current() === name) content.replaceChildren(failure(error));
  }
}

async function look() {
  try {
    const [moment, event] = [seen.moments.at(-1)?.number ?? 0, seen.events.at(-1)?.number ?? 0];
    const news = await ask(`live?moment=${moment}&event=${event}`);
    seen.now = Date.parse(news.now);
    seen.error = news.error;
    seen.cluster = news.cluster ?? seen.cluster;
    seen.moments = [...seen.moments, ...news.moments].slice(-MOMENTS_MAX);
    seen.events = [...seen.events, ...news.events].slice(-EVENTS_MAX);
  } catch (error) {
    seen.error = error.message;
  }
  const { cluster } = seen;
  const isFine = cluster?.problems.length === 0;
  state.className = seen.error || (cluster && !cluster.takes_writes) ? "bad" : isFine ? "good" : cluster ? "warning" : "";
  const text = seen.error ? "No response" : !cluster ? "Connecting…" : isFine ? "Healthy"
    : cluster.takes_writes ? "Needs attention" : "Not accepting writes";
  if (state.textContent !== text) state.textContent = text;
  if (cluster) {
    const name = cluster.name ?? "Unnamed cluster";
    title.textContent = name;
    title.title = cluster.name ? "" : "To name it: microctl cluster settings --name NAME";
    contact.textContent = seen.error ? "" : `via ${cluster.contact}`;
    document.title = `${isFine && !seen.error ? "" : "⚠ "}${name} – microcluster`;
  }
  redraw();
}

async function run() {
  // A page that nobody sees asks again when it is seen.
  if (!document.hidden) await look();
  if (!document.hidden && !session.isKnown) await showSession();
  setTimeout(run, INTERVAL);
}

addEventListener("hashchange", async () => {
  await navigate();
  content.focus({ preventScroll: true });
  scrollTo(0, 0);
});
document.querySelector(".skip").addEventListener("click", (event) => {
  // The address names the page.
  event.preventDefault();
  content.focus();
});
enableSearch(content);
run();
navigate();
// Without an API server, and without the right to read its objects, there is no such page.
ask("objects").then((kinds) => {
  document.querySelector("nav [href='#objects']").hidden = kinds.length === 0;
}, () => {});
