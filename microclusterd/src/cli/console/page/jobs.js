// The jobs of the product.
import { el, note, table, time } from "./dom.js";

export function live({ cluster, error: silence }) {
  const jobs = Object.entries(cluster?.jobs ?? {});
  const state = ({ error, running_since, failing_since }) => {
    const word = (text, kind = "") => el("span", { class: `state ${kind}` }, text);
    if (silence) return word("unknown");
    if (error) return el("span", {}, word("fails", "bad"), " since ", time(failing_since), `: ${error}`);
    if (running_since) return el("span", {}, word("runs", "good"), " since ", time(running_since));
    return word("waits");
  };
  const row = ([name, job]) => [name, job.member ?? "–", state(job), job.ended_at ? time(job.ended_at) : "–"];
  return [
    el("h1", {}, "Jobs"),
    note("One member runs each job. A job that fails runs again by itself."),
    jobs.length ? table(["Job", "Member", "State", "Last end"], jobs.map(row)) : note("This product has no jobs."),
  ];
}
