// The state of the cluster in words, for the header and for the banner of each page.

const REVOKED = "Your user was removed, or its credential or group is no longer valid. Ask an admin for access, and "
  + "then start microctl console again.";

/** `kind` is `good`, `warning` or `bad`, and empty before the first response. */
export function health({ cluster, error, isDisconnected, exclusion }) {
  const bad = (state, headline, ...problems) => ({ kind: "bad", state, headline, problems });
  if (exclusion?.kind === "revoked") return bad("Access revoked", "Your access to this cluster was revoked:", REVOKED);
  if (exclusion) {
    const { member, others } = exclusion;
    const place = others.length ? `one of the remaining members: ${others.join(", ")}` : "a remaining member";
    return bad("Member removed", `This console runs on ${member}, which was removed from the cluster:`,
      `Start microctl console on ${place}.`);
  }
  if (isDisconnected) return bad("Disconnected", "The console does not respond, so this page may be stale:", error);
  if (error) return bad("No response", "No member responds, so this page may be stale:", error);
  if (!cluster) return { kind: "", state: "Connecting…" };
  const { headline, problems, takes_writes, has_quorum } = cluster;
  if (!takes_writes && !has_quorum) return bad("No quorum", headline, ...problems, "Until then, queries fail too.");
  if (!takes_writes) return bad("Not accepting writes", headline, ...problems);
  const [kind, state] = problems.length ? ["warning", "Needs attention"] : ["good", "Healthy"];
  return { kind, state, headline, problems };
}
