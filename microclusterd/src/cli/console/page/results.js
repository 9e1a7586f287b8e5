// Shows the results of a query, or one page of a table, and saves them as CSV.
import { inspect } from "./dialog.js";
import { ask, button, bytes, counted, el, note, short } from "./dom.js";

const PAGE = 100;
/** A cell shows the beginning of a longer value. */
const VALUE_MAX = 60;
const DOWNLOAD_TIME = 60_000;

/** The query for a page of a table. */
export const selection = (table, offset = 0) => (
  `SELECT * FROM "${table.replaceAll('"', '""')}" LIMIT ${PAGE}${offset > 0 ? ` OFFSET ${offset}` : ""}`);

/** The inverse of `selection`; `null` for any other query. */
export function rangeOf(query) {
  const [, name, offset = 0] = query.match(/^SELECT \* FROM "((?:[^"]|"")+)" LIMIT 100(?: OFFSET (\d{1,15}))?$/) ?? [];
  return name ? { table: name.replaceAll('""', '"'), offset: Number(offset), limit: PAGE } : null;
}

export function queryResults({ results, milliseconds }) {
  const parts = results.flatMap((result) => {
    const { changed, rows, left_out, csv } = result;
    if (changed !== null) return note(`${counted(changed, "row")} changed.`);
    const count = left_out ? `The first ${rows.length} of ${rows.length + left_out} rows` : counted(rows.length, "row");
    return [grid(result), el("div", { class: "run" }, button("Save as CSV", () => save("result", csv)), note(count))];
  });
  return [...parts, note(`${short(milliseconds)} ms`)];
}

/** `run` starts the query for another page. */
export function tablePage(page, range, run) {
  const [{ table, offset }, count] = [range, page.rows.length];
  // The page may have only the start of a value, so the file needs the query itself.
  const saveWhole = () => ask("query", { method: "POST", body: { text: selection(table, offset) } })
    .then(({ done }) => save(table, done.results[0].csv), (error) => inspect("Nothing was saved", error.message));
  return [
    el("details", {}, el("summary", {}, "Schema"), el("pre", { tabindex: 0 }, page.schema)),
    grid(page, (row, column) => load(page, range, row, column).catch((error) => error.message)),
    el("div", { class: "run" },
      offset > 0 && button("Previous rows", () => run(selection(table, offset - PAGE))),
      count === PAGE && button("Next rows", () => run(selection(table, offset + PAGE))),
      button("Save as CSV", saveWhole),
      note(count ? `Rows ${offset + 1} to ${offset + count}` : "0 rows")),
  ];
}

/** Fetches a value of which the page has only the start. */
async function load(page, range, row, column) {
  const body = { ...range, offset: range.offset + row, limit: 1, opened: column };
  const { rows: [values], sizes } = await ask("rows", { method: "POST", body });
  const isSame = (old, index) => (index === column ? values[index]?.startsWith(old) : values[index] === old);
  if (!values || !page.rows[row].every(isSame)) throw new Error("The table has changed. Run the query again.");
  const size = sizes[0][column];
  return size ? `The start of ${bytes(size)}; select the value in a query to see all of it.\n\n${values[column]}…`
    : values[column];
}

/** `loadValue` is for the values that have a size, and so are incomplete. */
function grid({ columns, rows, numbers, sizes }, loadValue) {
  const look = (column) => (numbers[column] ? "number" : null);
  const cell = (value, row, column) => {
    if (value === null) return el("td", { class: "null" }, "null");
    const size = sizes?.[row][column];
    const isCut = size || value.length > VALUE_MAX;
    if (!isCut && !value.includes("\n")) return el("td", { class: look(column) }, value);
    const label = [size && el("small", {}, `${bytes(size)} `), value.slice(0, VALUE_MAX), isCut && "…"];
    const open = async () => inspect(columns[column], size ? await loadValue(row, column) : value);
    return el("td", {}, button(label, open, "value"));
  };
  const head = columns.map((name, column) => el("th", { scope: "col", class: look(column) }, name));
  const body = rows.map((values, row) => el("tr", {}, values.map((value, column) => cell(value, row, column))));
  return el("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Result" },
    el("table", {}, el("thead", {}, el("tr", {}, head)), el("tbody", {}, body)));
}

function save(name, csv) {
  const href = URL.createObjectURL(new Blob([csv], { type: "text/csv" }));
  el("a", { href, download: `${name}.csv` }).click();
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_TIME);
}
