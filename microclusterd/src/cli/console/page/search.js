// Search boxes, which hide the rows of a list that lack any of the typed words.
import { el } from "./dom.js";

/** The text of each box by its label. It stays while other pages are open. */
const terms = new Map();

/** A search box for the elements of the page that the CSS selector `rows` matches. */
export function search(label, rows = "tbody tr") {
  const value = terms.get(label) ?? "";
  const input = el("input", { type: "search", placeholder: label, "aria-label": label, "data-rows": rows, value });
  return el("span", { class: "search" }, input);
}

/** Keeps the boxes below `content` in effect while users type and lists are replaced. */
export function enableSearch(content) {
  content.addEventListener("input", ({ target }) => {
    if (target.type !== "search") return;
    terms.set(target.placeholder, target.value);
    applySearch(content);
  });
  new MutationObserver(() => applySearch(content)).observe(content, { childList: true, subtree: true });
}

/** Hides the rows that do not match, and shows how many remain. */
export function applySearch(content) {
  for (const input of content.querySelectorAll(".search input")) {
    const words = input.value.toLowerCase().split(/\s+/).filter(Boolean);
    const rows = [...content.querySelectorAll(input.dataset.rows)];
    for (const row of rows) row.hidden = !words.every((word) => searchableText(row).includes(word));
    const shown = rows.filter((row) => !row.hidden).length;
    input.parentElement.dataset.count = words.length ? `${shown} of ${rows.length}` : "";
  }
}

/** The text of a row, without its action buttons and without figures that change every second. */
function searchableText(node) {
  if (node.nodeType === Node.TEXT_NODE) return node.data.toLowerCase();
  if (node.matches(".quiet, .cards .number")) return "";
  return [...node.childNodes].map(searchableText).join(node.matches("tr, li") ? " " : "");
}
