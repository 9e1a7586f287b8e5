// Uses the page of the tutorial's finished program in Chromium. `.ci/console` runs this.
//
// usage: node tutorial.mjs DIRECTORY_OF_THE_BINARIES CHROMIUM
import assert from "node:assert/strict";

import { member, microctl, press, run, sees } from "./harness.mjs";

let page;

const TESTS = {
  async "only a user sees the machines"() {
    await sees(page, "p", "Please sign in.");
    await signIn("mcu_mistyped");
    await sees(page, "p", "token");
    assert.equal(await page.locator("li").count(), 0);
    await signIn(microctl("b1", "users", "token", "alice"));
    await sees(page, "li", "h1 in r1: free");
    assert.ok(await page.isHidden("form"));
  },

  async "a user reserves a machine, and stays signed in"() {
    await reserve("h1");
    await sees(page, "li", "h1 in r1: reserved by alice");
    await page.reload();
    await sees(page, "li", "h1 in r1: reserved by alice");
  },

  async "another caller's reservation appears, is exclusive, and expires"() {
    post("machines", { name: "h2", rack: "r2" });
    await sees(page, "li", "h2 in r2: free");
    post("reservations", { machine: "h2", seconds: 3600 });
    await sees(page, "li", "h2 in r2: reserved by the operator");
    await reserve("h2");
    await sees(page, "p", "another user has reserved h2");
    post("reservations", { machine: "h2", seconds: 0 });
    await sees(page, "li", "h2 in r2: free");
  },
};

const post = (path, body) => microctl("b1", "query", "-d", JSON.stringify(body), `/1.0/${path}`);
const reserve = (machine) => page.click(`li:has-text("${machine}") button`);

async function signIn(token) {
  await page.fill("input", token);
  await press(page, "Sign in");
}

await run(TESTS, async (context) => {
  await member("booking", "b1", "--bootstrap");
  post("machines", { name: "h1", rack: "r1" });
  const { address } = JSON.parse(microctl("b1", "query", "/core/1.0"));
  page = await context.newPage();
  await page.goto(`https://${address}/1.0/page`);
});
