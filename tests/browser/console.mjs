// Uses the web console in Chromium, as an admin and as a remote user. `.ci/console` runs this.
//
// usage: node console.mjs DIRECTORY_OF_THE_BINARIES CHROMIUM
import assert from "node:assert/strict";

import { ENDLESS, checkLayout, delay, numbers, openConsole, query, saved, visit } from "./console-page.mjs";
import { DEADLINE, daemon, member, microctl, press, run, sees, start, stateOf } from "./harness.mjs";

let admin, ann;

const TESTS = {
  async "a late response replaces neither a newer result nor another page"() {
    let release = await delay(admin, "query", () => query(admin, "SELECT 'older'"));
    await query(admin, "SELECT '<b>newer</b>'");
    await sees(admin, "#results", "<b>newer</b>");
    await release();
    assert.deepEqual(await admin.locator("#results td").allTextContents(), ["<b>newer</b>"]);

    await query(admin, "INSERT INTO notes VALUES (1)");
    await sees(admin, "dialog", "may write");
    release = await delay(admin, "query", () => admin.click("dialog .danger"));
    await query(admin, "SELECT 'newest'");
    await sees(admin, "#results", "newest");
    await release();
    await sees(admin, "#late-writes", "1 row changed");
    await sees(admin, "#results", "newest");
    await checkLayout(admin, "late-write");
    await press(admin, "Dismiss");

    release = await delay(admin, "users", () => visit(admin, "users"));
    await visit(admin, "data");
    await release();
    assert.equal(await admin.textContent(".page h1"), "Data");
  },

  async "a table with large values can be browsed, and shows its schema"() {
    await press(ann, "files");
    await sees(ann, "#results", "Rows 1 to 100");
    await press(ann, "Next rows");
    await sees(ann, "#results td", "a:101");
    await sees(ann, "#results td", "1.0 kB 000");
    await ann.click("#results summary");
    await sees(ann, "#results pre", /CREATE TABLE files .*CREATE INDEX by_name/s);
    await checkLayout(ann, "table");
    await ann.click(".value:has-text('200 kB')");
    await sees(ann, "dialog pre", "x'00");
    assert.ok(await ann.textContent("dialog pre") === `x'${"00".repeat(200_000)}'`, "the dialog has the whole value");
    await press(ann, "Close");
    assert.ok((await saved(ann, "Save exact CSV")).length > 101 * 400_000, "the file has all values");
  },

  async "a file for spreadsheets has no formulas"() {
    await query(ann, `SELECT '=1+1' AS "@a", '007' AS b, -7 AS c, 'é,"' AS d, NULL AS e, 9007199254740993 AS f`);
    await sees(ann, "#results", "9007199254740993");
    const expected = `\ufeff'@a,b,c,d,e,f\r\n'=1+1,007,-7,"é,""",,9007199254740993\r\n`;
    assert.equal(await saved(ann, "Save for spreadsheets"), expected);
  },

  async "SQL permissions are shown"() {
    await sees(ann, "main", "Your SQL permissions: read files; write notes.");
    assert.ok(await ann.isHidden("nav [href='#activity']"));
    await visit(admin, "users");
    await sees(admin, "[aria-label='SQL permissions'] tr", /shop.*files.*notes/);
    await checkLayout(admin, "users");
  },

  async "a running statement is listed with its user, and can be cancelled"() {
    await visit(admin, "activity");
    await query(ann, ENDLESS);
    await sees(admin, "tr:has-text('RECURSIVE') th", /^ann$/);
    await checkLayout(admin, "activity");
    await admin.click("tr:has-text('RECURSIVE') button");
    await press(admin, "Cancel the read");
    await sees(ann, "#results .failure", "cancelled");
    await sees(admin, "main", "No statement is running.");
  },

  async "an operation is listed with its progress and outcome, and can be cancelled or abandoned"() {
    const worker = await member("transaction-daemon --orders", "w1", "--bootstrap");
    microctl("w1", "query", "/target/tracked/1", "-d", "0", "-H", "Idempotency-Key: <b>k</b>");
    start("microctl", [...stateOf("w1"), "query", "/target/exclusive/2", "-d", `${DEADLINE}`], ["ignore", "ignore"]);
    const page = await openConsole(admin.context(), stateOf("w1"));
    await visit(page, "operations");
    await sees(page, "tr:has-text('<b>k</b>')", "finished: 200");
    await sees(page, "tr:has-text('exclusive')", "running");
    await sees(page, "thead", "RequestStateCallerMember");
    await checkLayout(page, "operations");
    await press(page, "Abandon…");
    await press(page, "Abandon");
    await sees(page, "tr:has-text('exclusive')", "interrupted: an admin abandoned it");

    const wipe = "tr:has-text('wipes')";
    start("microctl", [...stateOf("w1"), "query", "-X", "POST", "/target/wipes/<i>wiping"], ["ignore", "ignore"]);
    await sees(page, wipe, "<i>wiping: 3 of 10");
    assert.equal(await page.locator(`${wipe} progress`).evaluate((bar) => bar.position), 0.3);
    await checkLayout(page, "progress");
    await press(page, "Cancel…");
    await press(page, "Cancel the operation");
    await sees(page, wipe, /finished: 409.*3 of 10.*Cancellation requested/);
    assert.equal(await page.locator("dialog, tbody button").count(), 0);
    await page.close();
    worker.kill("SIGKILL");
  },

  async "the second click of a double click, and a second Enter, confirm nothing"() {
    const revoke = "tr:has-text('ann') button:text-is('Revoke…')";
    const secondClick = async (selector) => {
      await admin.hover(selector);
      await admin.mouse.down({ clickCount: 2 });
      await admin.mouse.up({ clickCount: 2 });
    };
    await visit(admin, "users");
    await admin.click(revoke);
    await secondClick("dialog .danger");
    assert.deepEqual(await admin.locator("dialog button:enabled").allTextContents(), ["Cancel", "Revoke"]);
    await press(admin, "Cancel");
    await secondClick(revoke);
    assert.equal(await admin.locator("dialog").count(), 0);

    await visit(admin, "members");
    await admin.press("button:text-is('Remove…')", "Enter");
    await admin.keyboard.press("Enter");
    assert.equal(await admin.locator("dialog[open]").count(), 0);
  },

  async "a revoked user is told so, also in a hidden tab"() {
    // A headless browser hides no tab.
    await ann.evaluate(() => Object.defineProperty(globalThis.document, "hidden", { value: true }));
    const reloaded = ann.waitForEvent("load");
    microctl("c1", "users", "remove", "ann");
    await reloaded;
    await sees(ann, "#banner", "Your access to this cluster was revoked");
    await sees(ann, "#state", "Access revoked");
    await checkLayout(ann, "revoked");
    await ann.close();
  },

  async "without a quorum, the Data page says so and recovers"() {
    const others = [];
    for (const name of ["c2", "c3"]) {
      others.push(await member("microclusterd", name, "--token", microctl("c1", "tokens", "add", name)));
    }
    await visit(admin, "members");
    await sees(admin, "tbody", /((leader|voter).*){3}/);
    microctl("c2", "query", "-X", "PATCH", "-d", '{"failure-domain": 4711}', "/core/1.0/daemon/config");
    await sees(admin, "tbody", /none.*4711.*none/);
    await checkLayout(admin, "domains");
    for (const other of others) other.kill("SIGKILL");
    await visit(admin, "data");
    await sees(admin, "#banner", "no quorum");
    await sees(admin, "#state", "No quorum");
    assert.ok(await admin.isVisible("#query"));
    await checkLayout(admin, "quorum");
    daemon("microclusterd", "c2");
    await sees(admin, ".tables button", "files");
  },
};

await run(TESTS, async (context) => {
  await member("microclusterd", "c1", "--bootstrap");
  // A page of these rows exceeds the limit of a result. The columns are virtual, so that they take no space.
  microctl("c1", "sql", "--timeout", "1m", `CREATE TABLE notes (a);
    CREATE TABLE files (id INTEGER PRIMARY KEY, name TEXT,
      content AS (zeroblob(200000)), body AS (hex(zeroblob(500))));
    CREATE INDEX by_name ON files (name); ${numbers(101)} INSERT INTO files SELECT n, 'a:' || n FROM c`);
  microctl("c1", "users", "sql", "grant", "shop", "--read", "files", "--write", "notes");
  microctl("c1", "remote", "add", "test", microctl("c1", "users", "add", "ann", "-g", "viewers", "-g", "shop"));
  admin = await openConsole(context, stateOf("c1"));
  ann = await openConsole(context, ["--remote", "test"]);
});
