// Starts daemons and Chromium for the browser tests, and stops them at exit.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { createServer } from "node:net";
import { tmpdir } from "node:os";

// Unlike `import`, `require` searches NODE_PATH.
const { chromium } = createRequire(import.meta.url)("playwright-core");

export const DEADLINE = 120_000;
/** Where the names below `.test` lead. The browser does not treat them as loopback, so they are like public sites. */
export const SITE_IP = `127.${randomInt(1, 255)}.${randomInt(256)}.2`;

const [binaries, executablePath] = process.argv.slice(2);
const root = mkdtempSync(`${tmpdir()}/console-`);
export const env = { HOME: root, ORDERS_JOURNAL: `${root}/journal` };
const [children, scriptErrors] = [[], []];

process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(root, { recursive: true, force: true, maxRetries: 5 });
});

/** Calls `setUp` with a browser context, and then the tests in order. A script error on any page fails a test. */
export async function run(tests, setUp) {
  const offline = `--host-resolver-rules=MAP *.test ${SITE_IP}, MAP * ~NOTFOUND, EXCLUDE 127.*`;
  const args = ["--disable-gpu", "--disable-software-rasterizer", offline];
  const browser = await chromium.launch({ executablePath, args });
  // The cluster certificate is self-signed.
  const context = await browser.newContext({ reducedMotion: "reduce", ignoreHTTPSErrors: true });
  context.setDefaultTimeout(DEADLINE);
  context.on("weberror", (event) => scriptErrors.push(event.error()));
  try {
    await setUp(context);
    for (const [name, test] of Object.entries(tests)) {
      await test();
      assert.deepEqual(scriptErrors, []);
      console.log(`ok: ${name}`);
    }
  } catch (error) {
    console.error(error, scriptErrors, readFileSync(`${root}/log`, "utf8").slice(-2000));
    for (const page of context.pages()) console.error((await page.innerText("body")).slice(0, 2000));
    process.exitCode = 1;
  }
  await browser.close();
  for (const child of children) child.kill("SIGKILL");
}

/** `command` is a binary's name, and may continue with flags. */
export function start(command, args, stdio) {
  const [program, ...flags] = command.split(" ");
  return owned(spawn(`${binaries}/${program}`, [...flags, ...args], { env, stdio: ["ignore", ...stdio] }));
}

/** Kills a child process at exit. */
export function owned(child) {
  children.push(child);
  return child;
}

export const pathOf = (name) => `${root}/${name}`;
export const stateOf = (name) => ["--state-dir", pathOf(name)];
export const daemon = (program, name) => start(program, stateOf(name), ["ignore", openSync(`${root}/log`, "a")]);

export function microctl(name, ...args) {
  const options = { env, encoding: "utf8", stdio: "pipe", timeout: DEADLINE };
  return execFileSync(`${binaries}/microctl`, [...stateOf(name), ...args], options).trim();
}

export async function freeAddress(ip = `127.${randomInt(1, 255)}.${randomInt(256)}.1`) {
  // Connections start at 127.0.0.1, so at another address a port stays free until its daemon binds it.
  const probe = createServer().listen(0, ip);
  await once(probe, "listening");
  const { address, port } = probe.address();
  await once(probe.close(), "close");
  return `${address}:${port}`;
}

export async function member(program, name, ...how) {
  const [child, address] = [daemon(program, name), await freeAddress()];
  microctl(name, "waitready");
  microctl(name, "init", name, address, ...how);
  return child;
}

export const sees = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
export const press = (page, name) => page.click(`button:text-is("${name}")`);
