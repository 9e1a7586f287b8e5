// The Operations page: the application's tracked requests, with their progress and outcomes.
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

function row({ id, key, caller, request, member, lock, state, status, cause, started_at, ...operation }) {
  const cancel = () => confirm({
    title: `Cancel operation ${id}?`,
    text: "This asks its handler to stop. The operation keeps its lock until the handler returns.",
    fields: [note(`${request} from ${caller}`)],
    action: "Cancel the operation",
    dismissal: "Keep it running",
    danger: true,
    change: () => ask(`operations/${id}/cancel`, { method: "POST" }),
  });
  const abandon = () => confirm({
    title: `Abandon operation ${id}?`,
    text: `This frees its lock and rejects its database writes. Its handler and programs on ${member} may continue.`,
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
  const isCancelled = Boolean(operation.cancel_requested_at);
  // A handler that succeeds need not report its last step.
  const progress = kind === "good" && !isCancelled ? null : operation.progress;
  return [
    request,
    el("span", {},
      el("span", { class: `state ${kind}` }, state.replace("-", " ")), detail,
      progress && report(progress),
      isCancelled && el("small", { class: "report" }, "Cancellation requested")),
    caller,
    member,
    time(started_at),
    lock ?? "–",
    el("small", {}, `${id} `, el("span", { class: "long" }, key)),
    isRunning && el("span", {},
      !isCancelled && button("Cancel…", cancel, "quiet"),
      Boolean(session.may.abandon_operations) && button("Abandon…", abandon, "quiet")),
  ];
}

function report({ step, done, total }) {
  const amount = total > 0 ? `: ${done} of ${total}` : done > 0 ? `: ${done}` : "";
  return el("small", { class: "report" },
    total > 0 && el("progress", { value: done, max: total, "aria-label": step }), step, amount);
}
