// Saves a result or a whole table as a CSV file.
import { ask, button, counted, el } from "./dom.js";
import { notice } from "./notices.js";

const DOWNLOAD_TIME = 60_000;

export const resultDownloads = ({ exact, spreadsheet }) => (
  choices((isExact) => save("result.csv", [isExact ? exact : spreadsheet])));

export const tableDownloads = (table) => choices((isExact) => saveTable(table, isExact));

function choices(download) {
  // The second click of a double click would save another file.
  const choice = (text, isExact, title) => Object.assign(
    button(text, (event) => { if (event.detail < 2) download(isExact); }), { title });
  return [
    choice("Save for spreadsheets", false, "All rows, with an apostrophe before each formula. Not for an import."),
    choice("Save exact CSV", true, "All rows, unchanged. A spreadsheet would run the formulas in this file."),
  ];
}

/** Saves nothing unless it has received all rows. */
async function saveTable(table, isExact) {
  const [name, parts, stop] = [`${table}.csv`, [], new AbortController()];
  const report = notice(name);
  report.progress("Reading…", button("Stop saving", () => stop.abort()));
  try {
    let chunk = { next: null };
    do {
      const body = { table, is_exact: isExact, position: chunk.next };
      chunk = await ask("export", { method: "POST", body, signal: stop.signal });
      // The browser can move a blob from memory to disk.
      parts.push(new Blob([chunk.text]));
      report.progress(`${counted(chunk.rows, "row")} read…`);
    } while (chunk.next);
    save(name, parts);
    report.done(`The download has the whole table, ${counted(chunk.rows, "row")}.`);
  } catch (error) {
    if (stop.signal.aborted) report.done("Stopped. Nothing was saved.");
    else report.failed(new Error(`Nothing was saved: ${error.message}`));
  }
}

function save(name, parts) {
  const href = URL.createObjectURL(new Blob(parts, { type: "text/csv" }));
  el("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_TIME);
}
