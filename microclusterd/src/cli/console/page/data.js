// The Data page: tables and SQL queries.
import { confirm } from "./dialog.js";
import { ask, button, el, failure, note, pause } from "./dom.js";
import { queryResults, rangeOf, selection, tablePage } from "./results.js";
import { search } from "./search.js";
import { session, sqlPermissions } from "./session.js";

const RETRY_INTERVAL = 2000;

// These elements stay while other pages are open, and a running query continues.
const text = el("textarea", { id: "query", rows: 4, spellcheck: "false", placeholder: "SELECT …" });
const results = el("div", { id: "results", "aria-live": "polite" });
/** The outcomes of writes that have finished after a newer query started. */
const lateWrites = el("div", { id: "late-writes", "aria-live": "polite" });
/** Aborted when the next query starts. */
let latest = new AbortController();
let tableList = null;

text.addEventListener("keydown", (event) => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) run(text.value);
});

export function open(content) {
  tableList = el("div", {}, note("Loading…"));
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
  listTables(tableList);
}

/** Retries while the page is open, because the cluster may regain its quorum. */
async function listTables(list) {
  const choices = (names) => el("ul", {}, names.map((name) => el("li", {}, button(name, () => run(selection(name))))));
  while (list.isConnected) {
    try {
      const { product, cluster } = await ask("tables");
      list.replaceChildren(product.length ? choices(product) : note("The application has no tables."));
      if (cluster.length) list.append(el("details", {}, el("summary", {}, "System tables"), choices(cluster)));
      return;
    } catch (error) {
      list.replaceChildren(note(`The tables cannot be listed: ${error.message}`));
      await pause(RETRY_INTERVAL);
    }
  }
}

/** Cancels the running read, and shows these nodes. Returns the signal for the new query. */
function supersede(...nodes) {
  latest.abort();
  latest = new AbortController();
  results.replaceChildren(...nodes);
  return latest.signal;
}

async function run(query) {
  if (!query.trim()) return;
  text.value = query;
  const stop = button("Stop", () => supersede(note("The query was cancelled.")));
  const signal = supersede(el("div", { class: "run" }, note("Running…"), stop));
  const nodes = await read(query, signal).catch((error) => [failure(error)]);
  if (!signal.aborted) results.replaceChildren(...nodes);
}

async function read(query, signal) {
  const range = rangeOf(query);
  if (range) return tablePage(await ask("rows", { method: "POST", body: range, signal }), range, run);
  const { done, asks } = await ask("query", { method: "POST", body: { text: query }, signal });
  if (done) return queryResults(done);
  if (session.may.write_sql === false) throw new Error("Nothing has run: your SQL permissions allow only reads.");
  confirm({
    title: `Run ${asks.statements === 1 ? "a statement" : `${asks.statements} statements`} that may write?`,
    text: "This changes the database on all members. The statements run as one transaction.",
    fields: [el("pre", {}, query)],
    action: "Run",
    danger: true,
    change: () => { write(query); },
  });
  return [note("Nothing has run yet.")];
}

/** A newer query does not cancel a write, and must not hide its outcome. */
async function write(query) {
  const signal = supersede(note("Running…"));
  const nodes = await ask("query", { method: "POST", body: { text: query, may_write: true } })
    .then(({ done }) => queryResults(done), (error) => [failure(error)]);
  if (signal.aborted) {
    const outcome = el("div", {}, el("h2", {}, "An earlier write has finished"), el("pre", {}, query), nodes,
      el("p", {}, button("Dismiss", () => outcome.remove())));
    lateWrites.append(outcome);
  } else {
    results.replaceChildren(...nodes);
  }
  listTables(tableList);
}
