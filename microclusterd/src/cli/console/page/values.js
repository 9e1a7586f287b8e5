// Shows the values of a result. A value is `null`, a string, or `{ blob }` with an SQL literal.
import { inspect } from "./dialog.js";
import { button, bytes, el } from "./dom.js";

/** A cell shows this many characters of a longer value. */
const CELL_LENGTH_MAX = 60;
/** The control characters, except the tab and the line feed. */
const INVISIBLE = /([^\P{Cc}\t\n])/u;

/** The text of a value. The literal of a blob that the daemon has shortened to less than `size` stays open. */
export const textOf = (value, size) => (value?.blob ? value.blob.slice(0, size ? -1 : undefined) : value);

/** The cell of a value. One that has a `size` is incomplete, and `load` returns `{ value, size }` with more of it. */
export function cell({ column, value, size, isNumber, load }) {
  const properties = { class: isNumber ? "number" : null };
  if (value === null) return el("td", properties, el("small", { title: "SQL NULL, not a text" }, "NULL"));
  const text = textOf(value, size);
  // A character has one or two UTF-16 units.
  const start = [...text.slice(0, 2 * CELL_LENGTH_MAX)].slice(0, CELL_LENGTH_MAX).join("");
  const isCut = Boolean(size) || start !== text;
  const remark = [size && bytes(size), value.blob && "blob"].filter(Boolean).join(" ");
  const label = [...(remark ? [el("small", {}, remark), " "] : []), ...visible(start), isCut && "…"];
  if (!isCut && !text.includes("\n")) return el("td", properties, label);
  const title = value.blob ? `${column} (blob)` : column;
  const open = () => inspect(title, async () => whole(size ? await load() : { value }));
  return el("td", {}, button(label, open, "value"));
}

function whole({ value, size }) {
  const nodes = visible(textOf(value, size));
  if (!size) return nodes;
  return [`The start of ${bytes(size)}; select the value in a query to see all of it.\n\n`, ...nodes, "…"];
}

/** The nodes for a text, with a marked escape sequence for each control character. */
function visible(text) {
  const escaped = (character) => ({ "\0": "\\0", "\r": "\\r" }[character]
    ?? `\\x${character.charCodeAt(0).toString(16).padStart(2, "0")}`);
  return text.split(INVISIBLE)
    .map((part, index) => (index % 2 ? el("span", { class: "control" }, escaped(part)) : part));
}
