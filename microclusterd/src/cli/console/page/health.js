// The state of the cluster in words, for the header and for the banner of each page.

const REVOKED = "Your user was removed, or its credential or group is no longer valid. Ask an admin for access, and "
  + "then start microctl console again.";

/** `kind` is `good`, `warning` or `bad`, and empty before the first response. */
export function health({ cluster, error, isDenied }) {
  const bad = (state, headline, ...problems) => ({ kind: "bad", state, headline, problems });
  if (isDenied) return bad("Access revoked", "Your access to this cluster was revoked:", REVOKED);
  if (error) return bad("No response", "No member responds, so this page may be stale:", error);
  if (!cluster) return { kind: "", state: "Connecting…" };
  const { headline, problems, takes_writes, has_quorum } = cluster;
  if (!takes_writes && !has_quorum) return bad("No quorum", headline, ...problems, "Until then, queries fail too.");
  if (!takes_writes) return bad("Not accepting writes", headline, ...problems);
  const [kind, state] = problems.length ? ["warning", "Needs attention"] : ["good", "Healthy"];
  return { kind, state, headline, problems };
}
