// The Events page.
import { el, note, time } from "./dom.js";
import { search } from "./search.js";

const KINDS = {
  "leader": "accent",
  "member-silent": "bad",
  "member-diverged": "bad",
  "member-rebuilding": "bad",
  "member-left": "warning",
  "member-back": "good",
  "member-joined": "good",
};

export function live({ events }) {
  const hint = "Newest first. Heartbeats detect when a member goes down or returns, so those events lag by seconds.";
  const heading = el("div", { class: "heading" }, el("h1", {}, "Events"), search("Search events", ".events li"));
  return [heading, note(hint), list(events)];
}

/** Events, the newest first. */
export function list(events) {
  if (!events) return note("The events are unknown until a member sends them.");
  if (events.length === 0) return note("No events yet.");
  const item = ({ at, kind, text }) => el("li", { class: KINDS[kind] ?? null }, time(at), el("span", {}, text));
  return el("ol", { class: "events" }, events.toReversed().map(item));
}
