// Uses an application's own page behind nginx and HAProxy, with the handbook's configurations. `.ci/console` runs this.
//
// usage: node proxies.mjs DIRECTORY_OF_THE_BINARIES CHROMIUM
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { DEADLINE, SITE_IP, freeAddress, member, microctl, owned, pathOf, run } from "./harness.mjs";

const handbook = (name) => readFileSync(new URL(`../../doc/${name}`, import.meta.url), "utf8");
const RECIPE = handbook("servers.md").match(/```nginx\n([^`]+)```/)[1];
/** The recipe without the line that passes on the host. */
const UPGRADES = RECIPE.replace(/.*Host.*\n/, "");
const WORKS = { write: 200, socket: "open" };
let page, plain, health, cluster, token, named;

const TESTS = {
  async "behind nginx's default Host, the error and the log name the setting"() {
    const origin = await inFrontOfPlain("http", UPGRADES);
    assert.deepEqual(await use(origin), { write: 403, socket: "error" });
    const error = await page.evaluate(async () => (await (await fetch("write", { method: "POST" })).json()).error);
    for (const part of [origin, plain, "proxy_set_header Host $http_host", "--server-origin plain="]) {
      assert.ok(error.includes(part), `${part}: ${error}`);
    }
    await until(() => readFileSync(pathOf("log"), "utf8").includes("proxy_set_header Host $http_host"));
    // The browser classifies requests over HTTPS, but not WebSockets.
    assert.deepEqual(await use(await inFrontOfPlain("https", UPGRADES)), { write: 200, socket: "error" });
  },

  async "the recipe for a server without TLS works, and so does X-Forwarded-Host"() {
    for (const lines of [RECIPE, `${UPGRADES} proxy_set_header X-Forwarded-Host $http_host;`]) {
      for (const scheme of ["http", "https"]) assert.deepEqual(await use(await inFrontOfPlain(scheme, lines)), WORKS);
    }
  },

  async "a host without its port is not enough"() {
    const lines = `${UPGRADES} proxy_set_header Host $host; proxy_set_header X-Forwarded-Host $host;`;
    assert.deepEqual(await use(await inFrontOfPlain("http", lines)), { write: 403, socket: "error" });
  },

  async "the operator can name the origin instead"() {
    assert.deepEqual(await use(await inFrontOfPlain("http", UPGRADES, named)), WORKS);
  },

  async "the page of another site is still rejected behind the recipe"() {
    const origin = await inFrontOfPlain("http", RECIPE);
    const posted = page.waitForResponse(`${origin}/site/write`);
    assert.equal((await use(origin.replace("app.", "other."), origin)).socket, "error");
    assert.equal((await posted).status(), 403);
  },

  async "a session works behind each configuration for the cluster address"() {
    for (const name of ["nginx.conf", "haproxy-http.cfg", "haproxy.cfg"]) {
      const port = await freePort();
      const text = handbook(name)
        .replace(/(listen |bind :)(443|9000)/, (_, word) => `${word.replace(":", "")}${SITE_IP}:${port}`)
        .replaceAll(/10\.0\.0\.\d:9000/g, cluster)
        .replace("port 8090", `addr ${health.replace(":", " port ")}`)
        .replaceAll("/etc/microcluster", pathOf("proxy"));
      const origin = `https://${name.replace(/\W/g, "-")}.test:${port}`;
      await (name === "nginx.conf" ? nginx(text, origin) : proxy("haproxy", ["-db", "-n", "100", "-f"], text, origin));
      assert.deepEqual(await use(origin), { write: 403, socket: "error" }, `${name}, without a session`);
      const headers = { authorization: `Bearer ${token}` };
      await page.evaluate((headers) => fetch("/core/1.0/users/session", { method: "POST", headers }), headers);
      assert.deepEqual(await use(origin), WORKS, name);
    }
  },
};

/** Opens the page at one origin, and from there writes to and opens a WebSocket at `server`. */
async function use(origin, server = origin) {
  await page.goto(`${origin}/site/page`);
  return page.evaluate(async (server) => {
    const write = await fetch(`${server}/site/write`, { method: "POST", mode: "no-cors" });
    const live = new globalThis.WebSocket(`${server.replace("http", "ws")}/site/live`);
    const event = await new Promise((resolve) => (live.onopen = live.onerror = resolve));
    return { write: write.status, socket: event.type };
  }, server);
}

async function inFrontOfPlain(scheme, lines, port) {
  port ??= await freePort();
  const pair = pathOf("proxy/proxy.pem");
  const tls = scheme === "https" ? ` ssl; ssl_certificate ${pair}; ssl_certificate_key ${pair}` : "";
  const origin = `${scheme}://app.test:${port}`;
  await nginx(`server { listen ${SITE_IP}:${port}${tls}; location / { proxy_pass http://${plain}; ${lines} } }`, origin);
  return origin;
}

function nginx(text, origin) {
  const kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
  const paths = kinds.map((kind) => `${kind}_temp_path ${pathOf("proxy")};`).join("");
  const whole = `daemon off; master_process off; pid pid; events {} http { access_log off; ${paths}\n${text} }`;
  return proxy("nginx", ["-p", pathOf("proxy"), "-e", "stderr", "-c"], whole, origin);
}

/** Starts a proxy with this configuration, and waits until it serves the page. */
async function proxy(program, flags, configuration, origin) {
  const file = pathOf(`proxy/${new URL(origin).port}`);
  writeFileSync(file, configuration);
  const child = owned(spawn(program, [...flags, file], { stdio: ["ignore", "ignore", "inherit"] }));
  await once(child, "spawn");
  const url = `${origin.replace(/\/\/[^:]+/, `//${SITE_IP}`)}/site/page`;
  await until(async () => {
    assert.equal(child.exitCode, null, `${program} has exited`);
    return (await page.request.get(url).catch(() => null))?.ok();
  });
}

async function until(condition) {
  for (const end = Date.now() + DEADLINE; !(await condition()); await sleep(50)) {
    assert.ok(Date.now() < end, `timed out: ${condition}`);
  }
}

const freePort = async () => (await freeAddress(SITE_IP)).split(":")[1];

await run(TESTS, async (context) => {
  [plain, health, named] = [await freeAddress(), await freeAddress(), await freePort()];
  const flags = `--plain ${plain} --health-listen ${health} --server-origin plain=http://app.test:${named}`;
  await member(`all-routes-daemon --apiserver ${await freeAddress()} ${flags}`, "p1", "--bootstrap");
  cluster = JSON.parse(microctl("p1", "query", "/core/1.0")).address;
  token = microctl("p1", "users", "token", "ann", "--group", "viewers");
  const state = (name) => readFileSync(pathOf(`p1/${name}`), "utf8");
  mkdirSync(pathOf("proxy"));
  writeFileSync(pathOf("proxy/trust.pem"), state("trust.pem"));
  writeFileSync(pathOf("proxy/proxy.pem"), state("cluster.crt") + state("cluster.key"));
  page = await context.newPage();
});
