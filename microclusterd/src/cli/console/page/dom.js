// DOM, request and formatting helpers for all pages.

/** Makes an element. Properties whose values are functions become listeners, `null` and `false` are left out. */
export function el(name, properties = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(properties)) {
    if (typeof value === "function") element[key] = value;
    else if (value !== null && value !== undefined && value !== false) {
      element.setAttribute(key, value === true ? "" : value);
    }
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined && child !== false));
  return element;
}

/** Makes the content of an element equal to new nodes. Equal ones stay, with their focus, selection and unfolding. */
export function show(parent, ...children) {
  const nodes = children.flat();
  while (parent.childNodes.length > nodes.length) parent.lastChild.remove();
  nodes.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (old) become(old, node);
    else parent.append(node);
  });
}

const LISTENERS = ["onclick", "onkeydown", "onpointermove", "onpointerleave", "onblur"];

function become(old, now) {
  if (old.nodeName !== now.nodeName) return old.replaceWith(now);
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== now.data) old.data = now.data;
    return undefined;
  }
  for (const { name } of [...old.attributes]) {
    if (!now.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of now.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const listener of LISTENERS) old[listener] = now[listener];
  return show(old, [...now.childNodes]);
}

/** Asks the console. An error has the text that `microctl` would print. */
export async function ask(path, { method = "GET", body, signal } = {}) {
  const options = { method, signal, headers: body ? { "Content-Type": "application/json" } : {} };
  if (body) options.body = JSON.stringify(body);
  let answer, text;
  try {
    answer = await fetch(`data/${path}`, options);
    text = await answer.text();
  } catch {
    const outcome = method === "GET" ? "" : ", so the outcome of the request is unknown";
    throw new Error(`microctl console has stopped${outcome}. Start it again and open the new link.`);
  }
  const isJson = answer.headers.get("Content-Type")?.startsWith("application/json");
  const content = isJson ? JSON.parse(text) : { error: text };
  if (!answer.ok) throw new Error(content.error);
  return content;
}

export const pause = (milliseconds) => new Promise((resolve) => { setTimeout(resolve, milliseconds); });

/** A table. Columns are texts, or `{ title, number }`; cells are nodes or texts. On a phone each row is a card. */
export function table(columns, rows, caption) {
  const heads = columns.map((column) => (column.title === undefined ? { title: column } : column));
  const cell = (content, index) => {
    const { title, number } = heads[index];
    const properties = { class: number ? "number" : null, "data-title": title };
    return el(index === 0 ? "th" : "td", index === 0 ? { ...properties, scope: "row" } : properties, content ?? "");
  };
  const head = heads.map(({ title, number }) => el("th", { scope: "col", class: number ? "number" : null }, title));
  return el("table", { class: "cards" },
    caption && el("caption", {}, caption),
    el("thead", {}, el("tr", {}, head)),
    el("tbody", {}, rows.map((row) => el("tr", {}, row.map(cell)))));
}

/** A button; `kind` is `primary`, `danger` or nothing. */
export const button = (text, onclick, kind = null) => el("button", { type: "button", class: kind, onclick }, text);

export const note = (...text) => el("p", { class: "note" }, text);

/** A number of things: "1 row", "2 rows". */
export const counted = (count, thing) => `${count} ${thing}${count === 1 ? "" : "s"}`;

export const failure = (error) => el("p", { class: "failure", role: "alert" }, error.message);

const units = (value, names, step) => {
  let index = 0;
  while (value >= step && index < names.length - 1) [value, index] = [value / step, index + 1];
  return `${value < 10 && index > 0 ? value.toFixed(1) : Math.round(value)} ${names[index]}`;
};

export const bytes = (value) => units(value, ["B", "kB", "MB", "GB", "TB", "PB"], 1000);

/** A number in few characters. */
export function short(value) {
  if (value === 0) return "0";
  if (value < 10) return value.toFixed(value < 1 ? 2 : 1).replace(/\.?0+$/, "");
  return value < 10_000 ? Math.round(value).toString() : units(value, ["", "k", "M", "G"], 1000).replace(" ", "");
}

/** A time on this day to the second, on another day of this year to the minute, or else the date. */
export function time(text) {
  const [date, now] = [new Date(text), new Date()];
  if (date.getFullYear() !== now.getFullYear()) return day(text);
  const clock = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
  const isToday = date.toDateString() === now.toDateString();
  const look = isToday ? { ...clock, second: "2-digit" } : { ...clock, month: "short", day: "numeric" };
  return el("time", { datetime: text, title: date.toString() }, date.toLocaleString([], look));
}

export function day(text) {
  const date = new Date(text);
  const look = { year: "numeric", month: "short", day: "numeric" };
  return el("time", { datetime: text, title: date.toString() }, date.toLocaleDateString([], look));
}

/** The headline of a page, with its problems. */
export function verdict(headline, problems, kind) {
  return el("section", { class: `verdict ${kind}` },
    el("h1", {}, headline),
    problems.length > 0 && el("ul", {}, problems.map((problem) => el("li", {}, problem))));
}

export const tile = (name, value) => el("div", {}, el("dt", {}, name), el("dd", {}, value));
