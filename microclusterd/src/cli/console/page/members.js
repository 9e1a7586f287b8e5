// The Members page.
import { colour } from "./chart.js";
import { checkbox, confirm, field, reveal } from "./dialog.js";
import { ask, button, bytes, el, note, short, table, time } from "./dom.js";
import { links } from "./links.js";
import { machines } from "./machines.js";
import { search } from "./search.js";
import { session } from "./session.js";

const COLUMNS = ["Member", "Role", "Status", { title: "Lag", number: true }, { title: "CPU", number: true },
  { title: "Memory", number: true }, { title: "Free disk", number: true }, "Address"];

export function live({ cluster, error }) {
  if (!cluster) return [];
  const { add_members, remove_members } = session.may;
  const hasDomains = cluster.members.some((member) => member.failure_domain);
  const columns = [...COLUMNS, ...(hasDomains ? ["Domain"] : []), ...(remove_members ? [""] : [])];
  const row = (member, index) => {
    const { name, role, status, is_online, leads, lag, processor, memory, disk_free, address, labels } = member;
    const state = status === "ONLINE" ? "good" : is_online ? "warning" : "bad";
    const known = (value, text) => (error || value === null ? "–" : text(value));
    return [
      el("span", {}, el("span", { class: `dot ${colour(index)}` }, name), Object.entries(labels).map(label)),
      leads && !error ? el("b", {}, "leader") : role.toLowerCase(),
      error ? el("span", { class: "state" }, "unknown")
        : el("span", { class: `state ${state}` }, status.toLowerCase()),
      known(lag, short),
      known(processor, (share) => `${Math.round(share * 100)}%`),
      known(memory, bytes),
      known(disk_free, bytes),
      address,
      ...(hasDomains ? [member.failure_domain ?? el("span", { class: "state warning" }, "none")] : []),
      ...(remove_members ? [button("Remove…", () => remove(name, cluster.name), "quiet")] : []),
    ];
  };
  return [
    el("div", { class: "heading" }, el("h1", {}, "Members"), search("Search members"),
      Boolean(add_members) && button("Add a member…", add, "primary")),
    table(columns, cluster.members.map(row)),
    ...machines(cluster.machines, label),
    ...(error ? [] : [links(cluster.members)]),
  ];
}

const label = ([key, value]) => el("span", { class: "label" }, `${key}=${value}`);

function add() {
  confirm({
    title: "Add a member",
    text: "This creates a single-use join token, unless the name already has one.",
    fields: [field("name", "Name of the new member", { required: true })],
    action: "Create token",
    change: async ({ name }) => {
      const { command, expires_at, is_new } = await ask("tokens", { method: "POST", body: { name } });
      reveal(`Join ${name}`, [
        [is_new ? "The token was created. " : `No token was created, because ${name} already has this one. `,
          ...(expires_at ? ["It expires: ", time(expires_at), "."] : ["It never expires."]),
          is_new ? "" : ` To replace it, first run microctl tokens revoke ${name}.`],
        "Start the daemon on the new machine, and then run this command there. Replace <DIR> with the daemon's state "
          + "directory, and <IP:PORT> with the address at which the other members can reach it.",
      ], command);
    },
  });
}

function remove(name, cluster) {
  confirm({
    title: cluster ? `Remove ${name} from ${cluster}?` : `Remove ${name}?`,
    text: `${name} will leave the cluster and keep its data in database.removed.`,
    fields: [
      name === session.depends_on && note(`This console runs on ${name}, so you must then start it on another member.`),
      checkbox("force", "Force: remove it even if it is unreachable"),
    ],
    action: "Remove",
    danger: true,
    change: async ({ force }) => {
      const warnings = await ask(`members/${name}?force=${force === "on"}`, { method: "DELETE" });
      if (warnings.length) reveal(`${name} was removed`, ["Some requests may not have finished."], warnings.join("\n"));
    },
  });
}
