// Uses the web console of a member with S3, a backup disk, single sign-on and a ticket. `.ci/console` runs this.
//
// usage: node console-services.mjs DIRECTORY_OF_THE_BINARIES CHROMIUM
import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { on, once } from "node:events";
import { readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { createInterface } from "node:readline";

import { checkLayout, openConsole, visit } from "./console-page.mjs";
import { DEADLINE, daemon, env, freeAddress, member, microctl, pathOf, press, run, sees, start, stateOf }
  from "./harness.mjs";
import { issuer, s3Server } from "./services.mjs";

let admin, bucket;

const TESTS = {
  async "Backups shows what S3 can restore, and a failing upload"() {
    await visit(admin, "backups");
    await sees(admin, ".page", "Backups are up to date.");
    await sees(admin, "tr:has(th:text-is('Location'))", "s3://backups/production");
    await sees(admin, "tr:has(th:text-is('Encryption'))", /AES-256-GCM, key ID [0-9a-f]{16}/);
    await sees(admin, "section:has(h2:text-is('Point-in-time recovery')) tbody time");
    await sees(admin, ".tiles div", /Recoverable until.* ago/);
    await checkLayout(admin, "s3");
    bucket.isFull = true;
    await sees(admin, ".page .verdict", /Backups need attention.*QuotaExceeded/);
    bucket.isFull = false;
  },

  async "Backups notices a lost directory and an unmounted disk long before the next backup"() {
    const row = "tr:has(th:text-is('c1'))";
    await sees(admin, `${row} time`);
    renameSync(pathOf("backups"), pathOf("moved"));
    writeFileSync(pathOf("backups"), "");
    await sees(admin, row, "cannot use the directory");
    rmSync(pathOf("backups"));
    renameSync(pathOf("moved"), pathOf("backups"));

    // By this record, the last backup was on a disk of its own.
    const record = pathOf("c1/last_backup.json");
    const text = readFileSync(record, "utf8");
    writeFileSync(record, JSON.stringify({ ...JSON.parse(text), is_separate: true }));
    await sees(admin, ".page .verdict", /Backups need attention.*is not mounted/);
    writeFileSync(record, text);
    await sees(admin, ".page", "Backups are up to date.");
  },

  async "a machine cannot be approved under the name of a member"() {
    await visit(admin, "members");
    await press(admin, "Approve…");
    await admin.fill("#field-name", "c1");
    await press(admin, "Approve");
    await sees(admin, "dialog .failure", "a member named c1 already exists");
    await press(admin, "Close");
  },

  async "a user of single sign-on has the name and the groups from the issuer"() {
    const address = JSON.parse(microctl("c1", "cluster", "list", "-f", "json"))[0].address;
    const { fingerprint256 } = new X509Certificate(readFileSync(pathOf("c1/cluster.crt")));
    const flags = ["--fingerprint", fingerprint256.replaceAll(":", "").toLowerCase(), "--redirect-port", "0"];
    const login = start("microctl remote add sso", [address, ...flags, "--issuer"], ["ignore", "pipe"]);
    const [exited, tab] = [once(login, "exit"), await admin.context().newPage()];
    const options = { signal: AbortSignal.timeout(DEADLINE), close: ["close"] };
    for await (const [line] of on(createInterface(login.stderr), "line", options)) {
      if (line.includes("/authorize?")) await tab.goto(line.trim());
      else assert.doesNotMatch(line, /^Error/);
    }
    assert.deepEqual(await exited, [0, null]);
    await tab.close();
    const page = await openConsole(admin.context(), ["--remote", "sso"], "members");
    await sees(page, "#user", /^corp:alice \(.*viewers/);
    await sees(page, "tbody", "leader");
    assert.equal(await page.locator("main button:not([hidden])", { hasText: "…" }).count(), 0);
    await page.close();
  },
};

await run(TESTS, async (context) => {
  bucket = await s3Server();
  Object.assign(env, { AWS_ENDPOINT_URL: bucket.url, AWS_ACCESS_KEY_ID: "id", AWS_SECRET_ACCESS_KEY: "secret" });
  const url = await issuer({ sub: "alice", aud: "cluster", groups: ["staff"] });
  const files = { key: "0123456789abcdef".repeat(4), issuers: `- {name: corp, url: "${url}", audience: cluster,
    groups: {staff: viewers}}` };
  for (const [name, text] of Object.entries(files)) writeFileSync(pathOf(name), text, { mode: 0o600 });
  const backups = `--backup-to s3://backups/production --backup-key ${pathOf("key")} --backup-log-every 500ms`;
  const command = `microclusterd ${backups} --backup-dir ${pathOf("backups")} --issuers ${pathOf("issuers")}`;
  await member(command, "c1", "--bootstrap");
  writeFileSync(pathOf("ticket"), microctl("c1", "tickets", "add", "image"), { mode: 0o600 });
  const port = (await freeAddress()).split(":")[1];
  daemon(`microclusterd --register ${pathOf("ticket")} --register-port ${port}`, "machine");
  admin = await openConsole(context, stateOf("c1"));
});
