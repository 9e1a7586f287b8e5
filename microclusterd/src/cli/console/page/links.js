// The Connectivity section of the Members page: each member's test write, and its pings of the others.
import { el, note, table } from "./dom.js";

/** The section for these members. */
export function links(members) {
  const outcome = ({ time, error }, failed) =>
    el("span", error ? { class: "state bad", title: error } : { class: "number" }, error ? failed : time);
  const ping = ([peer, link]) => el("li", {}, el("b", {}, peer), " ", outcome(link, "unreachable"));
  const row = ({ name, write, links: pings }) => [
    name,
    write ? outcome(write, "failed") : "–",
    Object.keys(pings).length ? el("ul", { class: "pings" }, Object.entries(pings).map(ping)) : "–",
  ];
  return el("section", {},
    el("h2", {}, "Connectivity"),
    note("Round-trip times of a test write through the leader, and of a ping to each peer."),
    table(["From", "Test write", "Ping to"], members.map(row)));
}
