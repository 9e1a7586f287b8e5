// The Backups page: the last success, the recoverable time ranges, encryption and problems.
import { counted, el, note, table, tile, time, verdict } from "./dom.js";

export function live({ cluster, now }) {
  if (!cluster) return [];
  const { bucket, local, problems } = cluster.backups;
  const newest = [bucket?.newest_full, local?.newest].filter(Boolean).sort().at(-1);
  return [
    summary(cluster, problems, newest),
    ...(bucket ? ofBucket(bucket, now) : []),
    ...(local ? [ofFiles(local, cluster.contact)] : []),
  ];
}

function summary({ backups: { bucket, local }, contact }, problems, newest) {
  if (problems.length > 0) return verdict("Backups need attention:", problems, "warning");
  if (newest) return verdict("Backups are up to date.", [], "good");
  if (bucket || local) return verdict("The first backup is in progress.", [], "accent");
  const advice = "Start the daemons with --backup-to s3://BUCKET/PREFIX and --backup-key, or with --backup-dir DIR.";
  return verdict(`No backups are scheduled on ${contact}.`, [advice], "warning");
}

function ofBucket(bucket, now) {
  const { settings, ranges = [], newest_full, restorable_until, gap, loss, foreign_writer, deletion_error } = bucket;
  const ago = (at) => (at ? el("time", { datetime: at, title: at }, `${duration(now - Date.parse(at))} ago`) : "never");
  const facts = [
    ["Location", bucket.address],
    settings && ["Encryption", settings.key_id ? `AES-256-GCM, key ID ${settings.key_id}`
      : "None. Anyone who can read the bucket has the cluster's keys: set --backup-key."],
    settings && ["Schedule", `A full backup every ${duration(settings.full_interval_seconds * 1000)}, `
      + `the log every ${duration(settings.log_interval_ms)}`],
    settings && ["Retention", deletion_error ? `Old backups are not deleted: ${deletion_error}`
      : counted(settings.fulls_kept, "full backup")],
    gap && ["Last gap", el("span", {}, time(gap.since), " to ", time(gap.until))],
    loss && ["Last loss", el("span", {}, time(loss.at), `: ${loss.message}`)],
    foreign_writer && ["Last foreign writer", el("span", {}, time(foreign_writer.at), `: ${foreign_writer.message}`)],
  ];
  const row = ({ from, until, full_backups }) =>
    [time(from), time(until), duration(Date.parse(until) - Date.parse(from)), String(full_backups)];
  return [
    el("dl", { class: "tiles" },
      tile("Recoverable until", ago(restorable_until)),
      tile("Last full backup", ago(newest_full)),
      tile("Recoverable since", ranges.length ? time(ranges.at(-1).from) : "–"),
      tile("Encryption", !settings ? "–" : settings.key_id ? "on" : "off")),
    el("section", {},
      el("h2", {}, "Point-in-time recovery"),
      ranges.length === 0 ? note("No recoverable time range is known yet.") : [
        table(["From", "Until", "Length", { title: "Full backups", number: true }], ranges.toReversed().map(row)),
        note(ranges.length > 1 ? "The time between two rows is a gap. " : "",
          el("code", {}, `microctl restore ${bucket.address} --at TIME`),
          " restores any time within a row. This page shows local time; TIME is in UTC unless it has an offset."),
      ]),
    el("section", {}, el("h2", {}, "S3 bucket"), properties(facts)),
  ];
}

function ofFiles({ newest, foreign_files }, member) {
  return el("section", {},
    el("h2", {}, `Backup files on ${member}`),
    properties([
      ["Last backup", newest ? time(newest) : "None yet"],
      ["Encryption", "None"],
      foreign_files && ["Other clusters", `${counted(foreign_files, "file")}, which retention ignores`],
    ]));
}

const properties = (rows) => table(["Property", "Value"], rows.filter(Boolean));

function duration(milliseconds) {
  const units = [["d", 86_400_000], ["h", 3_600_000], ["min", 60_000], ["s", 1000]];
  const [name, size] = units.find(([, size]) => milliseconds >= 2 * size) ?? units.at(-1);
  const value = Math.max(milliseconds, 0) / size;
  return `${Number.isInteger(milliseconds / 100) && value < 2 ? value : Math.round(value)} ${name}`;
}
