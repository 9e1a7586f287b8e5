// The Data page: tables and SQL queries.
import { confirm } from "./dialog.js";
import { ask, button, el, failure, note } from "./dom.js";
import { poll } from "./poll.js";
import { queryResults, tablePage } from "./results.js";
import { search } from "./search.js";
import { session, sqlPermissions } from "./session.js";

const QUERY_BYTES_MAX = 1 << 20;
const TOO_LARGE = "Nothing has run: the SQL is larger than 1 MiB. Save it to a file, and run microctl sql - < FILE.";

// These elements stay while other pages are open, and a running query continues.
const text = el("textarea", { id: "query", rows: 4, spellcheck: "false", placeholder: "SELECT …" });
const results = el("div", { id: "results", "aria-live": "polite" });
/** The outcomes of writes that have finished after a newer query started. */
const lateWrites = el("div", { id: "late-writes", "aria-live": "polite" });
/** Aborted when the next query starts. */
let latest = new AbortController();
/** Updates the list of tables immediately. */
let updateTables = null;

text.addEventListener("keydown", (event) => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) run(text.value);
});

export function open(content) {
  const tableList = el("div", {}, note("Loading…"));
  content.replaceChildren(
    el("h1", {}, "Data"),
    el("div", { class: "columns" },
      el("section", { class: "tables", "aria-label": "Tables" },
        el("h2", {}, "Tables"), search("Search tables", ".tables li"), tableList),
      el("section", { "aria-label": "Query" },
        el("label", { for: "query" }, "Query"),
        text,
        el("div", { class: "run" },
          button("Run", () => run(text.value), "primary"), note(`Ctrl-Enter. ${sqlPermissions()}`)),
        lateWrites,
        results)));
  updateTables = poll(tableList, listTables);
}

/** Discards all results, because the user's SQL permissions have changed. */
export function forget() {
  supersede(note("Your SQL permissions have changed, so the results were cleared."));
  lateWrites.replaceChildren();
}

async function listTables() {
  const choices = (names) => el("ul", {}, names.map((name) => el("li", {}, button(name, () => browse(name, 0)))));
  const { product, cluster } = await ask("tables");
  const none = session.sql ? "There are no tables that you may read." : "The application has no tables.";
  return [
    product.length ? choices(product) : note(none),
    ...(cluster.length ? [el("details", {}, el("summary", {}, "System tables"), choices(cluster))] : []),
  ];
}

/** Cancels the running read, and shows these nodes. Returns the signal for the new query. */
function supersede(...nodes) {
  latest.abort();
  latest = new AbortController();
  results.replaceChildren(...nodes);
  return latest.signal;
}

/** Shows the nodes that `load(signal)` returns, unless a newer query has started. */
async function showRead(load) {
  const stop = button("Stop", () => supersede(note("The query was cancelled.")));
  const signal = supersede(el("div", { class: "run" }, note("Running…"), stop));
  const nodes = await load(signal).catch((error) => [failure(error)]);
  if (!signal.aborted) results.replaceChildren(...nodes);
}

function browse(table, offset) {
  showRead((signal) => tablePage(table, offset, signal, browse));
}

function run(query) {
  if (query.trim()) showRead((signal) => read(query, signal));
}

async function read(query, signal) {
  if (new Blob([query]).size > QUERY_BYTES_MAX) throw new Error(TOO_LARGE);
  const { done, asks } = await ask("query", { method: "POST", body: { text: query }, signal });
  if (done) return queryResults(done);
  if (session.may.write_sql === false) throw new Error("Nothing has run: your SQL permissions allow only reads.");
  const unconfirmed = [note("Nothing has run yet.")];
  // The user has left the page, or has started another query.
  if (!results.isConnected || signal.aborted) return unconfirmed;
  confirm({
    title: `Run ${asks.statements === 1 ? "a statement" : `${asks.statements} statements`} that may write?`,
    text: "This changes the database on all members. The statements run as one transaction.",
    fields: [el("pre", {}, query)],
    action: "Run",
    danger: true,
    change: () => { write(query); },
  });
  return unconfirmed;
}

/** A newer query does not cancel a write, and must not hide its outcome. */
async function write(query) {
  const signal = supersede(note("Running… The write was sent, and continues if you leave this page."));
  const nodes = await ask("query", { method: "POST", body: { text: query, may_write: true } })
    .then(({ done }) => queryResults(done), (error) => [failure(error)]);
  if (signal.aborted) {
    const outcome = el("div", {}, el("h2", {}, "An earlier write has finished"), el("pre", {}, query), nodes,
      el("p", {}, button("Dismiss", () => outcome.remove())));
    lateWrites.append(outcome);
  } else {
    results.replaceChildren(...nodes);
  }
  updateTables();
}
