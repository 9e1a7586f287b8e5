// The Jobs page.
import { el, note, table, time } from "./dom.js";
import { search } from "./search.js";

export function live({ cluster, error: silence }) {
  const jobs = Object.entries(cluster.jobs);
  const state = ({ member, error, running_since, failing_since }) => {
    const word = (text, kind = "") => el("span", { class: `state ${kind}` }, text);
    if (silence) return word("unknown");
    if (error) return el("span", {}, word("failing", "bad"), " since ", time(failing_since), `: ${error}`);
    if (running_since) return el("span", {}, word("running", "good"), " since ", time(running_since));
    return word(member ? "waiting" : "unknown");
  };
  const row = ([name, job]) => [name, job.member ?? "unknown", state(job), job.ended_at ? time(job.ended_at) : "–"];
  const none = cluster.has_quorum && !silence ? "This application has no cluster-wide jobs."
    : "The jobs are unknown until the cluster has a quorum.";
  return [
    el("div", { class: "heading" }, el("h1", {}, "Jobs"), search("Search jobs")),
    note("Each job runs on one member. A failed job is retried automatically."),
    jobs.length ? table(["Job", "Member", "State", "Last finished"], jobs.map(row)) : note(none),
  ];
}
