// The Activity page: running statements and transactions.
import { confirm } from "./dialog.js";
import { ask, button, el, note, table } from "./dom.js";
import { poll } from "./poll.js";
import { search } from "./search.js";

const INTERVAL = 1000;
const COLUMNS = ["User", "Kind", "Member", { title: "Duration", number: true }, "SQL", "Client", ""];

export function open(content) {
  const list = el("div", {}, note("Loading…"));
  content.replaceChildren(
    el("div", { class: "heading" }, el("h1", {}, "Activity"), search("Search statements")),
    note("Statements on all reachable members. A write or a transaction holds the write lock, so other writes wait."),
    list);
  const listing = (running) => (running.length ? table(COLUMNS, running.map(row)) : note("No statement is running."));
  poll(list, () => ask("activity").then(listing), INTERVAL);
}

function row({ id, member, kind, client, elapsed_ms, sql }) {
  // The client of a request is "METHOD PATH from PEER as USER #TAG". The peer of the control socket is a Unix user.
  const [, origin = client, name] = client.match(/^(\S+ \S+ from \S+) as (.+?)(?: #[0-9a-f]+)?$/s) ?? [];
  const user = name ?? client.match(/^\S+ \S+ from (user \d+)/)?.[1].replace("user", "Unix user") ?? "–";
  const cancel = () => confirm({
    title: `Cancel this ${kind}?`,
    text: "Its changes are rolled back, and its client gets an error.",
    fields: [note(client), sql && el("pre", {}, sql)],
    action: `Cancel the ${kind}`,
    dismissal: "Keep it running",
    danger: true,
    change: () => ask(`activity/${id}`, { method: "DELETE" }),
  });
  const [duration, action] = [`${(elapsed_ms / 1000).toFixed(1)} s`, button("Cancel…", cancel, "quiet")];
  return [user, kind, member, duration, el("code", {}, sql), el("small", {}, origin), kind !== "apply" && action];
}
