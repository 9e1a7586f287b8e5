// The machines that have registered with a ticket, on the Members page.
import { confirm, field } from "./dialog.js";
import { ask, button, counted, el, note, table, time } from "./dom.js";
import { session } from "./session.js";

const STATES = { waiting: ["waiting", "warning"], approved: ["joining", "good"], refused: ["rejected", "bad"] };

/** The section with these machines; nothing if there are none. `all` is `null` if they are unknown. */
export function machines(all, label) {
  if (!all) return [note("It is unknown whether machines are waiting for approval.")];
  if (all.length === 0) return [];
  const mayDecide = session.may.approve_machines;
  const row = (machine) => {
    const [text, kind] = STATES[machine.state] ?? [machine.state, ""];
    return [
      el("span", {}, machine.joins_as ?? machine.name, Object.entries(machine.labels).map(label)),
      el("span", { class: `state ${kind}` }, machine.was_removed ? `${text}, removed earlier` : text),
      machine.address,
      el("code", { title: machine.fingerprint }, machine.fingerprint.slice(0, 12)),
      machine.ticket,
      time(machine.since),
      ...(mayDecide ? [decisions(machine)] : []),
    ];
  };
  const columns = ["Machine", "State", "Address", "Fingerprint", "Ticket", "Registered", ...(mayDecide ? [""] : [])];
  return [el("section", {}, el("h2", {}, "Waiting for approval"), table(columns, all.map(row)))];
}

/** A link to the Members page if machines are waiting; otherwise nothing. */
export function waitingNotice(all) {
  const count = all?.filter(({ state }) => state === "waiting").length;
  return count ? [note(el("a", { href: "#members" }, `${counted(count, "machine")} waiting for approval`))] : [];
}

function decisions(machine) {
  return el("span", {},
    machine.state !== "approved" && button("Approve…", () => approve(machine), "quiet safe"),
    machine.state === "waiting" && button("Reject…", () => reject(machine), "quiet"));
}

function approve({ name: hostName, address, fingerprint }) {
  confirm({
    title: `Approve ${hostName} at ${address}?`,
    text: "It will get the cluster's keys and all data. Compare this fingerprint with the one in its log:",
    fields: [el("pre", {}, fingerprint), field("name", "Member name", { hint: "Leave empty to use its host name." })],
    action: "Approve",
    change: ({ name }) => ask(`machines/${fingerprint}`, { method: "POST", body: { name } }),
  });
}

function reject({ name, address, fingerprint }) {
  confirm({
    title: `Reject ${name} at ${address}?`,
    text: "It will not join. You can still approve it later.",
    action: "Reject",
    danger: true,
    change: () => ask(`machines/${fingerprint}`, { method: "DELETE" }),
  });
}
