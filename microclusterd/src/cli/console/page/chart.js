// Line charts with one line per member and a readout at the pointer.
import { el, short } from "./dom.js";

const SVG = "http://www.w3.org/2000/svg";
const [WIDTH, HEIGHT, TOP, BOTTOM] = [600, 150, 8, 4];
/** Members after these share a quiet colour. */
const COLOURS = 8;
/** The lengths of the time axis, in minutes. It grows with what there is to show. */
const SPANS = [2, 5, 10];
/** Milliseconds without a value, after which a line breaks. */
const IDLE_MAX = 20_000;

/** Where the pointer is, as a share of the width; the same in all charts. */
let pointer = null;

function draw(name, properties, ...children) {
  const element = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(properties)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

/** The next round number: 1, 2 or 5 with zeros. */
function round(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((step) => step * power).find((step) => step >= value * 0.999);
}

export const colour = (index) => (index < COLOURS ? `series-${index + 1}` : "series-other");

/**
 * A chart of `value(figures)` for each series, which is `{ name, index, of }`: `of` finds the figures in a moment.
 * `elections` are times when a member began to lead. `redraw` is called when the pointer moves.
 */
export function chart({ title, unit, moments, series, value, least = 1, elections, now, redraw }) {
  const lines = series.map(({ name, index, of }) => ({
    name,
    index,
    points: moments.map((moment) => {
      const figures = of(moment);
      const found = figures ? value(figures) ?? null : null;
      return { at: Date.parse(moment.at), isThere: Boolean(figures), value: found };
    }),
  }));
  const largest = Math.max(least, ...lines.flatMap(({ points }) => points.map((point) => point.value ?? 0)));
  const top = round(largest);
  const age = (now - Date.parse(moments[0]?.at ?? 0)) / 60_000;
  const minutes = SPANS.find((span) => span >= age) ?? SPANS.at(-1);
  const span = minutes * 60_000;
  const x = (at) => WIDTH * (1 - (now - at) / span);
  const y = (number) => TOP + (HEIGHT - TOP - BOTTOM) * (1 - number / top);

  const grid = [0, 0.5, 1].map((share) => {
    const line = y(top * share).toFixed(1);
    return draw("line", { class: "grid", x1: 0, x2: WIDTH, y1: line, y2: line });
  });
  // The first members on top.
  const paths = lines.toReversed().map(({ index, points }) => (
    draw("path", { class: colour(index), d: path(points, x, y) })));
  const changes = elections.filter((at) => at > now - span).map((at) => (
    draw("line", { class: "election", x1: x(at), x2: x(at), y1: 0, y2: HEIGHT })));
  const chosen = pointer === null ? null : nearest(moments, now - span * (1 - pointer));
  const cursor = chosen === null ? [] : [draw("line", { class: "cursor", x1: x(Date.parse(moments[chosen].at)),
    x2: x(Date.parse(moments[chosen].at)), y1: 0, y2: HEIGHT })];
  const last = moments.length - 1;
  const shown = chosen ?? last;
  const text = (number) => (number === null || number === undefined ? "–" : `${short(number)}${unit}`);
  const entry = ({ name, index, points }) => el("li", { class: colour(index) },
    name && el("span", {}, name), el("b", {}, text(points[shown]?.value)));
  const others = lines.slice(COLOURS);
  const highest = others.reduce((best, line) => (
    (line.points[shown]?.value ?? -1) > (best?.points[shown]?.value ?? -1) ? line : best), others[0]);
  const legend = [...lines.slice(0, COLOURS).map(entry),
    highest && entry({ ...highest, name: `highest of ${others.length} others: ${highest.name}` }),
    changes.length > 0 && el("li", { class: "election" }, "new leader")];
  const when = chosen === null ? "now" : new Date(moments[chosen].at).toLocaleTimeString([], { hourCycle: "h23" });

  const point = (share) => { pointer = share === null ? null : Math.min(1, Math.max(0, share)); redraw(); };
  const step = { ArrowLeft: -1, ArrowRight: 1 };
  const values = lines.map(({ name, points }) => `${name} ${text(points[shown]?.value)}`.trim());
  const plot = el("div", {
    class: "plot",
    tabindex: 0,
    role: "img",
    "aria-label": `${title}, ${when}: ${values.join(", ")}`,
    onpointermove: (event) => {
      const box = event.currentTarget.getBoundingClientRect();
      point((event.clientX - box.left) / box.width);
    },
    onpointerleave: () => point(null),
    onblur: () => point(null),
    onkeydown: (event) => {
      if (!step[event.key]) return;
      event.preventDefault();
      point((pointer ?? 1) + step[event.key] / 60);
    },
  }, draw("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
    ...grid, ...changes, ...paths, ...cursor), el("span", { class: "top" }, `${short(top)}${unit}`));
  return el("figure", {},
    el("figcaption", {}, el("h3", {}, title), chosen !== null && el("span", {}, when)),
    plot,
    el("div", { class: "axis", "aria-hidden": "true" }, el("span", {}, `${minutes} min ago`), el("span", {}, "now")),
    el("ul", { class: "legend" }, legend));
}

/** The line has a gap where the member did not answer, and where there was nothing to measure for long. */
function path(points, x, y) {
  let [isOpen, lastAt] = [false, 0];
  return points.map(({ at, isThere, value }) => {
    isOpen &&= isThere && (value !== null || at - lastAt < IDLE_MAX);
    if (value === null) return "";
    lastAt = at;
    const place = `${x(at).toFixed(1)} ${y(value).toFixed(1)}`;
    const command = isOpen ? `L${place}` : `M${place}h0`;
    isOpen = true;
    return command;
  }).join("");
}

function nearest(moments, at) {
  if (moments.length === 0) return null;
  const distance = (index) => Math.abs(Date.parse(moments[index].at) - at);
  return moments.reduce((best, _, index) => (distance(index) < distance(best) ? index : best), 0);
}
