// Who is signed in, and what the cluster says that they may do. Pages offer nothing else.
import { ask } from "./dom.js";

/** `may` is empty until the cluster has responded. */
export const session = { isKnown: false, user: null, groups: [], may: {}, sql: null, depends_on: null };

/**
 * Asks again, because an admin can change permissions, and returns whether they have changed. While no member
 * responds, the last response stays.
 */
export async function refreshSession() {
  const current = await ask("session").catch(() => null);
  const before = JSON.stringify(session);
  if (current) Object.assign(session, current, { isKnown: true });
  return JSON.stringify(session) !== before;
}

/** The user's name and groups, for the header. */
export function signedInAs() {
  if (!session.isKnown) return "";
  if (session.user === null) return "Local admin";
  return `${session.user} (${session.groups.join(", ")})`;
}

/** The user's SQL permissions in a sentence. */
export function sqlPermissions() {
  if (!session.isKnown) return "";
  if (!session.sql) return "You have all SQL permissions.";
  const granted = Object.entries(session.sql).filter(([, tables]) => tables.length);
  return `Your SQL permissions: ${granted.map(([kind, tables]) => `${kind} ${tables.join(", ")}`).join("; ")}.`;
}
