// Shows the results of a query, or one page of a table.
import { ask, button, counted, el, note, short } from "./dom.js";
import { resultDownloads, tableDownloads } from "./downloads.js";
import { cell, textOf } from "./values.js";

const PAGE = 100;

export function queryResults({ results, milliseconds }) {
  const parts = results.flatMap((result) => {
    const { changed, rows, left_out, csv } = result;
    if (changed !== null) return note(`${counted(changed, "row")} changed.`);
    const count = left_out ? `The first ${rows.length} of ${rows.length + left_out} rows` : counted(rows.length, "row");
    return [grid(result), el("div", { class: "run" }, resultDownloads(csv), note(count))];
  });
  return [...parts, note(`${short(milliseconds)} ms`)];
}

/** Loads a page of a table. `browse(table, offset)` opens another one. */
export async function tablePage(table, offset, signal, browse) {
  // One more row shows whether there is another page.
  const range = { table, offset, limit: PAGE + 1 };
  const page = await ask("rows", { method: "POST", body: range, signal });
  const hasMore = page.rows.splice(PAGE).length > 0;
  const count = page.rows.length;
  return [
    el("h2", {}, table),
    el("details", {}, el("summary", {}, "Schema"), el("pre", { tabindex: 0 }, page.schema)),
    grid(page, (row, column) => load(page, range, row, column)),
    el("div", { class: "run" },
      offset > 0 && button("Previous rows", () => browse(table, offset - PAGE)),
      hasMore && button("Next rows", () => browse(table, offset + PAGE)),
      tableDownloads(table),
      note(count ? `Rows ${offset + 1} to ${offset + count}` : offset > 0 ? "No more rows" : "0 rows")),
  ];
}

/** Fetches a value of which the page has only the start. */
async function load(page, range, row, column) {
  const body = { ...range, offset: range.offset + row, limit: 1, opened: column };
  const { rows: [values], sizes: [sizes] } = await ask("rows", { method: "POST", body });
  const isSame = (value, index) => {
    const [before, now] = [textOf(value, page.sizes[row][index]), textOf(values[index], sizes[index])];
    return index === column ? now?.startsWith(before) : now === before;
  };
  if (!values || !page.rows[row].every(isSame)) throw new Error("The table has changed. Open it again.");
  return { value: values[column], size: sizes[column] };
}

/** `loadValue` is for the values that have a size, and so are incomplete. */
function grid({ columns, rows, numbers, sizes }, loadValue) {
  const line = (values, row) => el("tr", {}, values.map((value, index) => cell({
    column: columns[index],
    value,
    size: sizes?.[row][index],
    isNumber: numbers[index],
    load: () => loadValue(row, index),
  })));
  const head = columns.map((name, index) => el("th", { scope: "col", class: numbers[index] ? "number" : null }, name));
  return el("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Result" },
    el("table", {}, el("thead", {}, el("tr", {}, head)), el("tbody", {}, rows.map(line))));
}
