// Checks that the web console shows only what it knows, to those who may see it. `.ci/console` runs this.
//
// usage: node console-faults.mjs DIRECTORY_OF_THE_BINARIES CHROMIUM
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, renameSync, symlinkSync, writeFileSync } from "node:fs";

import { ENDLESS, checkLayout, delay, numbers, openConsole, query, saved, visit } from "./console-page.mjs";
import { daemon, freeAddress, member, microctl, pathOf, press, run, sees, stateOf } from "./harness.mjs";

const [commands, daemons] = [{}, {}];
let admin, onC3;

const memberRow = (name) => `tr:has(th:has-text('${name}')):has(button)`;

const TESTS = {
  async "a download has all rows, exactly as microctl writes them"() {
    const [exact, spreadsheet] = [["csv", "--header"], ["spreadsheet"]]
      .map((format) => microctl("c1", "sql", "-f", ...format, "SELECT * FROM big"));
    assert.match(exact, /^id,value\n1,\n2,""\n3,x'00ff10'\n4,"x'00ff10'"\n5,"a;-b"\n.*\n2500,2500$/s);
    for (const [open, text] of [
      [() => query(admin, "SELECT * FROM big"), "The first 1000 of 2500 rows"],
      [() => press(admin, "big"), "Rows 1 to 100"],
    ]) {
      await open();
      await sees(admin, "#results", text);
      assert.equal((await saved(admin, "Save exact CSV")).trim(), exact);
      assert.equal((await saved(admin, "Save for spreadsheets")).trim(), spreadsheet);
    }
    await sees(admin, "#notices", "the whole table, 2500 rows");
    await checkLayout(admin, "download");
  },

  async "different values look different, and a table leaves the typed query"() {
    await admin.fill("#query", "SELECT 'a draft'");
    await press(admin, "big");
    await sees(admin, "#results", "Rows 1 to 100");
    const cells = await admin.locator("#results td:last-child").allTextContents();
    assert.deepEqual(cells.slice(2, 7), ["blob x'00ff10'", "x'00ff10'", "a;-b", "a\\0b\\r", `${"a".repeat(59)}😀…`]);
    assert.equal(await admin.inputValue("#query"), "SELECT 'a draft'");

    await query(admin, "SELECT NULL AS n, 'NULL' AS t UNION ALL SELECT 1, NULL");
    await sees(admin, "#results", "2 rows");
    const looks = await admin.locator("#results td").evaluateAll((all) => all.map((cell) => {
      const style = (node) => globalThis.getComputedStyle(node);
      return `${style(cell).textAlign} ${style(cell.firstElementChild ?? cell).borderTopStyle}`;
    }));
    assert.deepEqual(looks, ["end dashed", "start none", "end none", "start dashed"]);
  },

  async "the list of tables follows the cluster, and the last page of a table offers no other"() {
    await admin.click(".tables summary");
    microctl("c1", "sql", `DROP TABLE gone; CREATE TABLE pages AS ${numbers(200)} SELECT n FROM c`);
    await press(admin, "pages");
    assert.equal(await admin.locator("button:text-is('gone')").count(), 0);
    assert.ok(await admin.isVisible("button:text-is('core_schema')"), "the system tables stay unfolded");
    await press(admin, "Next rows");
    await sees(admin, "#results", "Rows 101 to 200");
    assert.equal(await admin.locator("#results tbody tr").count(), 100);
    assert.equal(await admin.locator("button:text-is('Next rows')").count(), 0);
  },

  async "SQL that is too large is rejected with the next step"() {
    await query(admin, `SELECT '${"a ".repeat(1 << 19)}'`);
    await sees(admin, "#results .failure", /Nothing has run.*microctl sql -/);
    await admin.fill("#query", "");
  },

  async "a request that was sent cannot be cancelled, and its outcome is shown"() {
    microctl("c1", "users", "add", "bob", "-g", "viewers");
    await visit(admin, "users");
    await admin.click("tr:has-text('bob') button:text-is('Remove…')");
    const release = await delay(admin, "users/bob", () => press(admin, "Remove"));
    await sees(admin, "dialog", "cannot be cancelled");
    assert.deepEqual(await admin.locator("dialog button:enabled").allTextContents(), ["Close"]);
    await press(admin, "Close");
    await sees(admin, "#notices", /Remove bob:.*cannot be cancelled/);
    await release();
    await sees(admin, "#notices", /Remove bob:Done/);
  },

  async "the dialog for a new user says who needs an invitation, and warns of a mistyped group"() {
    await press(admin, "Add a user…");
    await sees(admin, "dialog", "A person needs an invitation");
    await admin.fill("#field-name", "ci");
    await admin.fill("#field-groups", "viewer");
    await admin.check("dialog [name=token]");
    await press(admin, "Add");
    await sees(admin, "dialog.secret", "did you mean viewers?");
    const token = await admin.inputValue("dialog textarea");
    assert.throws(() => microctl("c1", "remote", "add", "ci", token), /this is a bearer token/);
    await admin.click("dialog.secret button:text-is('Close')");
  },

  async "a join token shows its real expiry"() {
    const add = async (name) => {
      await press(admin, "Add a member…");
      await admin.fill("#field-name", name);
      await press(admin, "Create token");
    };
    microctl("c1", "tokens", "add", "short", "-e", "20m");
    microctl("c1", "tokens", "add", "endless", "-e", "0");
    await visit(admin, "members");
    for (const [name, text, minutes] of [["new", "The token was", 180], ["short", "No token was", 20]]) {
      await add(name);
      await sees(admin, "dialog.secret", text);
      const left = (Date.parse(await admin.getAttribute("dialog time", "datetime")) - Date.now()) / 60_000;
      assert.ok(left > minutes - 10 && left < minutes + 1, `${name} expires in ${left} minutes`);
      await admin.click("dialog.secret button:text-is('Close')");
    }
    await add("endless");
    await sees(admin, "dialog.secret", /It never expires.*Start the daemon.*<DIR> init endless <IP:PORT>/);
    await admin.click("dialog.secret button:text-is('Close')");
    await add("c2");
    await sees(admin, "dialog .failure", "a member named c2 already exists");
    await press(admin, "Close");
  },

  async "a confirmation closes with its page"() {
    await visit(admin, "data");
    await query(admin, "DELETE FROM big");
    await sees(admin, "dialog", "may write");
    await admin.goBack();
    await admin.locator("dialog").waitFor({ state: "detached" });
    await visit(admin, "data");
    await sees(admin, "#results", "Nothing has run");
  },

  async "Objects lists computed kinds for an admin, and opens an object once"() {
    await visit(admin, "objects");
    await admin.click(".tables button:has-text('members.cluster.microcluster')");
    await sees(admin, "#list tbody", /c1.*c2.*c3/);
    assert.doesNotMatch(await admin.textContent("#list"), /The first/);
    await admin.dblclick("#list button:text-is('c2')");
    await sees(admin, "dialog pre", "name: c2");
    assert.equal(await admin.locator("dialog").count(), 1);
    await press(admin, "Close");
  },

  async "the lists of kinds and of objects follow the cluster"() {
    const headers = { Authorization: `Bearer ${microctl("c1", "users", "token", "kubectl", "-g", "admins")}` };
    const secrets = `https://${commands.c1.split(" ")[2]}/api/v1/namespaces/default/secrets`;
    const [{ request }, options] = [admin.context(), { headers, failOnStatusCode: true }];
    const create = (name) => request.post(secrets, { ...options, data: { metadata: { name } } });
    await create("first");
    await admin.click(".tables button[value=secrets]");
    await sees(admin, "#list tbody", "first");
    await request.delete(`${secrets}/first`, options);
    await create("second");
    await sees(admin, "#list tbody", /^second/);
    assert.equal(await admin.getAttribute(".tables [aria-pressed=true]", "value"), "secrets");
  },

  async "the notices of finished work go away"() {
    await admin.locator("#notices > div").first().waitFor({ state: "detached" });
  },

  async "Backups describes the cluster, and keeps the last backup of an unreadable directory"() {
    const lastBackup = (name) => admin.locator(`tr:has(th:text-is('${name}')) time`).waitFor();
    await visit(admin, "backups");
    await sees(admin, ".page", "Backups are up to date.");
    await sees(admin, "tr:has(th:text-is('c1'))", "not scheduled");
    await Promise.all(["c2", "c3"].map(lastBackup));
    await checkLayout(admin, "backups");

    // File permissions would not stop root.
    daemons.c2.kill("SIGSTOP");
    renameSync(pathOf("backups-c2"), pathOf("moved"));
    writeFileSync(pathOf("backups-c2"), "");
    daemons.c2.kill("SIGCONT");
    await sees(admin, "tr:has(th:text-is('c2'))", "cannot use the directory");
    await lastBackup("c2");
    assert.match(microctl("c2", "query", "/core/1.0/metrics"), /microcluster_backup_newest_timestamp_seconds [1-9]/);
  },

  async "without a quorum, jobs and backups are unknown, and every page recovers"() {
    for (const name of ["c2", "c3"]) daemons[name].kill("SIGKILL");
    await sees(admin, "#state", "No quorum");
    await sees(admin, ".page", "c3 has not reported");
    await visit(admin, "jobs");
    await sees(admin, "tr:has(th:text-is('apiserver.collector'))", "unknown");

    const [users, objects] = await Promise.all(["users", "objects"].map(async (name) => {
      const page = await admin.context().newPage();
      await page.goto(new URL(`#${name}`, admin.url()).href);
      await sees(page, ".page .failure");
      return page;
    }));
    for (const name of ["c2", "c3"]) daemons[name] = daemon(commands[name], name);
    await sees(users, "tbody th", "ci");
    await sees(objects, ".tables button", "namespaces");
    await sees(users, "nav [href='#objects']");
    await Promise.all([users.close(), objects.close()]);

    // After its restart, c2 has never read its directory.
    await visit(admin, "backups");
    await sees(admin, "tr:has(th:text-is('c2'))", /unknown.*Failing/);
    assert.doesNotMatch(microctl("c2", "query", "/core/1.0/metrics"), /microcluster_backup_newest/);
  },

  async "revoked access clears the data in the page and in its server"() {
    microctl("c1", "users", "sql", "grant", "shop", "--read", "big");
    microctl("c1", "remote", "add", "test", microctl("c1", "users", "add", "ann", "-g", "viewers", "-g", "shop"));
    const ann = await openConsole(admin.context(), ["--remote", "test"]);
    await press(ann, "big");
    await sees(ann, "#results", "a;-b");
    microctl("c1", "users", "sql", "grant", "shop", "--read", "small");
    await sees(ann, "#results", "the results were cleared");
    await query(ann, "SELECT 'top ' || 'secret' || char(10)");
    await ann.click("#results .value");
    await sees(ann, "dialog", "top secret");

    const reloaded = ann.waitForEvent("load");
    microctl("c1", "users", "remove", "ann");
    await reloaded;
    await sees(ann, "#banner", "Your access to this cluster was revoked");
    assert.doesNotMatch(await ann.textContent("body"), /secret|Save|c[123]/);
    const { cluster, moments, events } = await ann.evaluate(async () => (await fetch("data/live")).json());
    assert.deepEqual({ cluster, moments, events }, { cluster: null, moments: [], events: null });
    await ann.close();
  },

  async "local consoles fail over, with the member's key or a temporary admin, and their statements name it"() {
    // As for a user in the group of the socket, who cannot read the member's key.
    mkdirSync(pathOf("socket"));
    symlinkSync(pathOf("c3/control.socket"), pathOf("socket/control.socket"));
    const open = (name) => openConsole(admin.context(), stateOf(name), "members");
    const temporary = await open("socket");
    onC3 = await open("c3");
    await visit(admin, "users");
    await sees(admin, "tr:has-text('microctl-console-')", /admins.*token/);
    for (const page of [onC3, temporary]) await sees(page, memberRow("c3"), "online");
    daemons.c3.kill("SIGKILL");
    await visit(admin, "activity");
    for (const [page, user] of [[onC3, /^member c3$/], [temporary, /^microctl-console-/]]) {
      await sees(page, memberRow("c3"), "unreachable");
      await sees(page, "tr:has(button):not(:has-text('unreachable'))", "leader");
      await visit(page, "data");
      await query(page, ENDLESS);
      await sees(admin, "tr:has-text('RECURSIVE') th", user);
      await press(page, "Stop");
    }
    await temporary.close();
    temporary.server.kill();
    await once(temporary.server, "exit");
    assert.doesNotMatch(microctl("c1", "users", "list"), /microctl-console-/);
  },

  async "after the removal of its own member, the console says where to start it again"() {
    for (const [name, isDead, others] of [["c3", true, /members: c1, c2\./], ["c2", false, /members: c1\./]]) {
      const page = isDead ? onC3 : await openConsole(admin.context(), stateOf(name));
      await visit(page, "members");
      await sees(page, memberRow(name), isDead ? "unreachable" : "online");
      await page.click(`${memberRow(name)} button`);
      await sees(page, "dialog", `This console runs on ${name}`);
      if (isDead) {
        await press(page, "Remove");
        await sees(page, "dialog .failure", "remove it with the Force checkbox");
        await page.check("dialog [name=force]");
      }
      await press(page, "Remove");
      await sees(page, "#banner", `${name}, which was removed`);
      await sees(page, "#banner", others);
      await page.close();
    }
  },
};

await run(TESTS, async (context) => {
  for (const name of ["c1", "c2", "c3"]) {
    const backups = name === "c1" ? "" : ` --backup-every 5s --backup-dir ${pathOf(`backups-${name}`)}`;
    commands[name] = `microclusterd --apiserver ${await freeAddress()}${backups}`;
    const how = name === "c1" ? ["--bootstrap"] : ["--token", microctl("c1", "tokens", "add", name)];
    daemons[name] = await member(commands[name], name, ...how);
  }
  microctl("c1", "sql", "--timeout", "1m", `CREATE TABLE small (a); CREATE TABLE gone (a);
    CREATE TABLE big (id INTEGER PRIMARY KEY, value);
    INSERT INTO big (value) VALUES (NULL), (''), (x'00ff10'), ('x''00ff10'''), ('a;-b'), ('a' || char(0, 98, 13)),
      ('${"a".repeat(59)}😀😀');
    ${numbers(2500)} INSERT INTO big SELECT n, n FROM c WHERE n > 7`);
  admin = await openConsole(context, stateOf("c1"));
  await visit(admin, "members");
  await sees(admin, "tbody", /((leader|voter).*){3}/);
  await visit(admin, "data");
});
