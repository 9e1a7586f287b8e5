// The Users page: users and their credentials.
import { checkbox, confirm, field, reveal } from "./dialog.js";
import { ask, button, day, el, note, table } from "./dom.js";
import { poll } from "./poll.js";
import { search } from "./search.js";

export function open(content) {
  const [users, grants] = [el("div", {}, note("Loading…")), el("div", {}, note("Loading…"))];
  content.replaceChildren(
    el("div", { class: "heading" }, el("h1", {}, "Users"), search("Search users"),
      button("Add a user…", () => add(again), "primary")),
    note("People and services that access this cluster remotely."),
    users,
    el("section", { "aria-label": "SQL permissions" },
      el("h2", {}, "SQL permissions"),
      note("Admins may use all tables. To set a group's permissions, run microctl users sql grant."),
      grants));
  const again = poll(users, async () => userTable(await ask("users"), again));
  poll(grants, () => ask("grants").then(grantTable));
}

function userTable(users, again) {
  const credential = (user, { fingerprint, kind, expires_at }) => el("li", {},
    el("span", {}, `${kind} ${fingerprint.slice(0, 8)}`), " until ", day(expires_at),
    button("Revoke…", () => revoke(user, kind, fingerprint, again), "quiet"));
  const row = ({ name, groups, credentials }) => [
    name,
    groups.join(", ") || "–",
    credentials.length ? el("ul", { class: "plain" }, credentials.map((one) => credential(name, one))) : "none",
    button("Remove…", () => remove(name, again), "quiet"),
  ];
  return users.length ? table(["User", "Groups", "Credentials", ""], users.map(row)) : note("There are no users yet.");
}

function grantTable(grants) {
  const row = ({ group, permissions: { read, write, schema } }) => (
    [group, ...[read, write, schema].map((tables) => tables.join(", ") || "–")]);
  return grants.length ? table(["Group", "Read", "Write", "Schema"], grants.map(row))
    : note("No group has SQL permissions.");
}

function add(again) {
  confirm({
    title: "Add a user",
    fields: [
      field("name", "Name", { required: true }),
      field("groups", "Groups", { hint: "admins, viewers, approvers, or the application's own. New users only." }),
      checkbox("token", "Create a bearer token for a service, instead of an invitation"),
      note("A person needs an invitation to use microctl or the console. A token is for HTTP clients and kubectl."),
    ],
    action: "Add",
    change: async ({ name, groups, token }) => {
      const body = { name, groups, token: token === "on" };
      const { secret, warnings } = await ask("users", { method: "POST", body });
      const use = token ? "Copy this token now. It will not be shown again:"
        : "The user must accept it within a day, by running microctl remote add CLUSTER INVITATION:";
      const remarks = warnings.map((warning) => `Warning: ${warning}.`);
      reveal(token ? `Token for ${name}` : `Invitation for ${name}`, [...remarks, use], secret);
      again();
    },
  });
}

function remove(name, again) {
  confirm({
    title: `Remove ${name}?`,
    text: "All of this user's credentials are revoked immediately, and their connections are closed.",
    action: "Remove",
    danger: true,
    change: async () => { await ask(`users/${name}`, { method: "DELETE" }); again(); },
  });
}

function revoke(name, kind, fingerprint, again) {
  confirm({
    title: `Revoke this ${kind} of ${name}?`,
    text: `Its fingerprint starts with ${fingerprint.slice(0, 8)}. Connections that use it are closed immediately.`,
    action: "Revoke",
    danger: true,
    change: async () => { await ask(`users/${name}/${fingerprint}`, { method: "DELETE" }); again(); },
  });
}
