// Opens and operates the web console, for its tests.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";

import { DEADLINE, press, sees, start } from "./harness.mjs";

export const ENDLESS = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT max(n) FROM c";

export const numbers = (count) => `WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT ${count})`;

/** The page has the process of its console in `server`. */
export async function openConsole(context, target, name = "data") {
  const server = start("microctl", [...target, "console", "--no-open"], ["pipe", "inherit"]);
  const [link] = await once(server.stdout, "data", { signal: AbortSignal.timeout(DEADLINE) });
  const page = await context.newPage();
  await page.goto(link.toString().trim(), { waitUntil: "commit" });
  await visit(page, name);
  return Object.assign(page, { server });
}

export async function visit(page, name) {
  await page.click(`nav [href='#${name}']`);
  await sees(page, "nav [aria-current]", name);
}

export async function query(page, sql) {
  await page.fill("#query", sql);
  await page.press("#query", "Control+Enter");
}

export async function saved(page, button) {
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, button)]);
  return readFileSync(await download.path(), "utf8");
}

/** Holds back the response to the request that `action` causes. The returned function delivers it. */
export async function delay(page, path, action) {
  const held = await page.evaluateHandle((url) => {
    const [original, state] = [fetch, {}];
    globalThis.fetch = async (...args) => {
      if (args[0] !== url) return original(...args);
      globalThis.fetch = original;
      const response = await original(...args);
      const body = await response.text();
      response.text = () => new Promise((resolve) => { state.release = () => resolve(body); });
      return response;
    };
    return state;
  }, `data/${path}`);
  await action();
  await page.waitForFunction((state) => state.release, held);
  return () => held.evaluate((state) => state.release());
}

/** Checks that the page fits a phone and a laptop. */
export async function checkLayout(page, name) {
  for (const width of [390, 1280]) {
    await page.setViewportSize({ width, height: 720 });
    assert.equal(await page.locator("html").evaluate((html) => html.scrollWidth), width);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${width}.png` });
  }
}
