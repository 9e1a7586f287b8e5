// What happened to the cluster.
import { el, note, time } from "./dom.js";

const KINDS = {
  "leader": "accent",
  "member-silent": "bad",
  "member-left": "warning",
  "member-back": "good",
  "member-joined": "good",
};

export function live({ events }) {
  const hint = "The newest first. The leader notes a silence and its end with its heartbeats, so some seconds late.";
  return [el("h1", {}, "Events"), note(hint), list(events)];
}

/** Events, the newest first. */
export function list(events) {
  if (events.length === 0) return note("Nothing has happened yet.");
  const item = ({ at, kind, text }) => el("li", { class: KINDS[kind] ?? null }, time(at), el("span", {}, text));
  return el("ol", { class: "events" }, events.toReversed().map(item));
}
