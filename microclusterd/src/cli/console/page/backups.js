// The Backups page: the last success, the recoverable time ranges, encryption and problems.
import { counted, el, note, table, tile, time, verdict } from "./dom.js";

const ADVICE = "Start the daemons with --backup-to s3://BUCKET/PREFIX and --backup-key, or with --backup-dir DIR.";

export function live({ cluster: { backups }, error, now }) {
  const { bucket, members } = backups;
  return [
    summary(backups, error),
    ...(bucket ? ofBucket(bucket, now) : []),
    ...(members.some(({ files }) => files) ? [ofFiles(members)] : []),
  ];
}

function summary({ has_leader, bucket, members, problems }, error) {
  const unknown = (...reasons) => verdict("The state of the backups is unknown:", reasons, "warning");
  if (error) return unknown("The details below are from the last response.");
  const missing = members.filter((member) => !member.has_reported).map(({ name }) => `${name} has not reported.`);
  if (problems.length > 0) return verdict("Backups need attention:", [...problems, ...missing], "warning");
  if (bucket && !has_leader) return unknown("Only the leader uploads backups, and no leader has reported.");
  const files = members.map((member) => member.files).filter(Boolean);
  if (bucket?.newest_full || files.some(({ newest }) => newest)) {
    return verdict("Backups are up to date.", missing, "good");
  }
  if (missing.length > 0) return unknown(...missing);
  if (bucket || files.length > 0) return verdict("No backup is known yet.", [], "accent");
  return verdict("No member has a backup schedule.", [ADVICE], "warning");
}

function ofBucket(bucket, now) {
  const { settings, ranges = [], newest_full, restorable_until, gap, loss, foreign_writer, deletion_error } = bucket;
  const ago = (at) => (
    at ? el("time", { datetime: at, title: at }, `${duration(now - Date.parse(at))} ago`) : "unknown");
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

function ofFiles(members) {
  const last = ({ has_reported, files }) => {
    if (!has_reported || files?.is_newest_unknown) return "unknown";
    if (!files) return "not scheduled";
    return files.newest ? time(files.newest) : "none yet";
  };
  const remark = ({ error, foreign_files }) => [
    error && `Failing: ${error}.`,
    foreign_files && `Retention ignores ${counted(foreign_files, "foreign or incomplete file")}.`,
  ].filter(Boolean).join(" ");
  const row = (member) => [member.name, last(member), remark(member.files ?? {}) || "–"];
  return el("section", {},
    el("h2", {}, "Backup files"),
    note("Each file has the whole database, and is not encrypted."),
    table(["Member", "Last backup", "Remarks"], members.map(row)));
}

const properties = (rows) => table(["Property", "Value"], rows.filter(Boolean));

function duration(milliseconds) {
  const units = [["d", 86_400_000], ["h", 3_600_000], ["min", 60_000], ["s", 1000]];
  const [name, size] = units.find(([, size]) => milliseconds >= 2 * size) ?? units.at(-1);
  const value = Math.max(milliseconds, 0) / size;
  return `${Number.isInteger(milliseconds / 100) && value < 2 ? value : Math.round(value)} ${name}`;
}
