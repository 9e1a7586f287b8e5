// The Data page: tables and SQL queries.
import { confirm, inspect } from "./dialog.js";
import { ask, button, counted, el, failure, note, short } from "./dom.js";
import { search } from "./search.js";
import { session } from "./session.js";

const PAGE = 100;
/** A cell shows the beginning of a longer value. */
const VALUE_MAX = 60;
/** The text stays while other pages are open. */
let last = "";

export async function open(content) {
  const tables = await ask("tables");
  const results = el("div", { id: "results", "aria-live": "polite" });
  const text = el("textarea", { id: "query", rows: 4, spellcheck: "false", placeholder: "SELECT …" });
  text.value = last;
  text.addEventListener("input", () => { last = text.value; });
  const start = (query) => { [text.value, last] = [query, query]; return run(query, results, start); };
  text.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) start(text.value);
  });
  const choice = (name) => el("li", {}, button(name, () => start(browse(name, 0))));
  const choices = (names) => el("ul", {}, names.map(choice));
  content.replaceChildren(
    el("h1", {}, "Data"),
    el("div", { class: "columns" },
      el("section", { class: "tables", "aria-label": "Tables" },
        el("h2", {}, "Tables"),
        search("Search tables", ".tables li"),
        tables.product.length ? choices(tables.product) : note("The application has no tables."),
        tables.cluster.length > 0 && el("details", {}, el("summary", {}, "System tables"), choices(tables.cluster))),
      el("section", { "aria-label": "Query" },
        el("label", { for: "query" }, "Query"),
        text,
        el("div", { class: "run" },
          button("Run", () => start(text.value), "primary"),
          note(session.may.write_sql ? "Ctrl-Enter. Writes need confirmation." : "Ctrl-Enter. You can only read.")),
        results)));
}

const quoted = (name) => `"${name.replaceAll('"', '""')}"`;
const browse = (name, offset) => `SELECT * FROM ${quoted(name)} LIMIT ${PAGE}${offset ? ` OFFSET ${offset}` : ""}`;

async function run(query, results, start) {
  if (!query.trim()) return;
  results.replaceChildren(note("Running…"));
  const send = async (may_write) => ask("query", { method: "POST", body: { text: query, may_write } });
  const done = (outcome) => results.replaceChildren(...answer(outcome, query, start));
  try {
    const outcome = await send(false);
    if (outcome.done) {
      done(outcome.done);
      return;
    }
    if (!session.may.write_sql) throw new Error("Nothing has run: your SQL permissions allow only reads.");
    results.replaceChildren(note("Nothing has run yet."));
    const count = outcome.asks.statements;
    confirm({
      title: count === 1 ? "Run a statement that may write?" : `Run ${count} statements that may write?`,
      text: "This changes the database on all members. The statements run as one transaction.",
      fields: [el("pre", {}, query)],
      action: "Run",
      danger: true,
      change: async () => done((await send(true)).done),
    });
  } catch (error) {
    results.replaceChildren(failure(error));
  }
}

function answer({ results, milliseconds }, query, start) {
  const parts = results.map((result) => {
    if (result.changed !== null) return note(`${counted(result.changed, "row")} changed.`);
    const { columns, rows, numbers, left_out } = result;
    const look = (index) => (numbers[index] ? "number" : null);
    const head = columns.map((name, index) => el("th", { scope: "col", class: look(index) }, name));
    const whole = (value, index) => (value.length > VALUE_MAX || value.includes("\n")
      ? button(value, () => inspect(columns[index], value), "value") : value);
    const cell = (value, index) => (
      value === null ? el("td", { class: "null" }, "null") : el("td", { class: look(index) }, whole(value, index)));
    const body = rows.map((row) => el("tr", {}, row.map(cell)));
    return el("div", {},
      el("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Result" },
        el("table", {}, el("thead", {}, el("tr", {}, head)), el("tbody", {}, body))),
      note(left_out ? `The first ${rows.length} of ${rows.length + left_out} rows.` : counted(rows.length, "row")));
  });
  return [...parts, el("div", { class: "run" }, more(results, query, start), note(`${short(milliseconds)} ms`))];
}

/** Buttons for the rows before and after these, while the query is that of a table. */
function more(results, query, start) {
  const [, table, offset] = query.match(/^SELECT \* FROM "((?:[^"]|"")+)" LIMIT 100(?: OFFSET (\d+))?$/) ?? [];
  if (!table) return [];
  const [name, at] = [table.replaceAll('""', '"'), Number(offset ?? 0)];
  const to = (title, place, isThere) => isThere && button(title, () => start(browse(name, place)));
  return [
    to("Previous rows", Math.max(0, at - PAGE), at > 0),
    to("Next rows", at + PAGE, results[0]?.rows.length === PAGE),
  ];
}
