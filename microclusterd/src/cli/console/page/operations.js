// The Operations page: the application's tracked requests and their outcomes.
import { confirm } from "./dialog.js";
import { ask, button, el, note, table, time } from "./dom.js";
import { poll } from "./poll.js";
import { search } from "./search.js";
import { session } from "./session.js";

const COLUMNS = ["Request", "State", "Caller", "Member", "Started", "Lock", "ID and key", ""];

export function open(content) {
  const list = el("div", {}, note("Loading…"));
  content.replaceChildren(
    el("div", { class: "heading" }, el("h1", {}, "Operations"), search("Search operations")),
    note("Requests whose outcome the cluster records. Only admins see those of other callers."),
    list);
  poll(list, () => ask("operations").then(listing));
}

function listing({ operations, is_truncated }) {
  if (!operations.length) return note("No operation is recorded.");
  const more = `Only these ${operations.length} are shown and searched. For others, use microctl operations.`;
  return [table(COLUMNS, operations.map(row)), ...(is_truncated ? [note(more)] : [])];
}

function row({ id, key, caller, request, member, lock, state, status, cause, started_at }) {
  const abandon = () => confirm({
    title: `Abandon operation ${id}?`,
    text: `This frees its lock and rejects its database writes. Its handler and programs on ${member} are not stopped.`,
    fields: [note(`${request} from ${caller}`)],
    action: "Abandon",
    dismissal: "Keep it running",
    danger: true,
    change: () => ask(`operations/${id}/abandon`, { method: "POST" }),
  });
  const isRunning = state === "running";
  const isUndone = state === "undone" || state === "possibly-undone";
  const kind = isRunning ? "" : status < 400 && !isUndone ? "good" : "bad";
  const detail = isRunning ? "" : isUndone ? " by a restore" : `: ${status ?? cause}`;
  return [
    request,
    el("span", {}, el("span", { class: `state ${kind}` }, state.replace("-", " ")), detail),
    caller,
    member,
    time(started_at),
    lock ?? "–",
    el("small", {}, `${id} ${key ?? ""}`),
    isRunning && Boolean(session.may.abandon_operations) && button("Abandon…", abandon, "quiet"),
  ];
}
