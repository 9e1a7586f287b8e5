// Sends each kind of request that a page can make to a server with `reject_foreign_origins`. `.ci/console` runs this.
//
// usage: node origins.mjs DIRECTORY_OF_THE_BINARIES CHROMIUM
import assert from "node:assert/strict";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";

import { member, run } from "./harness.mjs";

const KINDS = ["fetch", "post", "opaque", "image", "script", "frame", "form", "websocket", "link"];
const ownIp = () => `127.${randomInt(1, 255)}.${randomInt(256)}.1`;
const server = `${ownIp()}:8090`;
let page, allowed, foreign;

const TESTS = {
  async "the server's own page is served, even if it hides its origin"() {
    assert.deepEqual(await served(`http://${server}/page`), KINDS);
  },

  async "the page of a CORS origin is served"() {
    assert.deepEqual(await served(allowed), KINDS);
  },

  async "another site can only link to the server"() {
    assert.deepEqual(await served(foreign), ["link"]);
  },
};

/** Sends all kinds of request from a page, and returns those that have reached their handler. */
async function served(url) {
  await page.goto(url);
  await page.evaluate(async (server) => {
    const { document, WebSocket } = globalThis;
    const at = (kind) => `http://${server}/${kind}`;
    const settled = (target, ...events) =>
      new Promise((resolve) => events.forEach((event) => target.addEventListener(event, resolve)));
    const add = (tag, properties) => document.body.appendChild(Object.assign(document.createElement(tag), properties));
    await Promise.allSettled([
      fetch(at("fetch")),
      fetch(at("post"), { method: "POST", headers: { "content-type": "application/json" } }),
      fetch(at("opaque"), { mode: "no-cors" }),
      settled(add("img", { src: at("image") }), "load", "error"),
      settled(add("script", { src: at("script") }), "load", "error"),
      settled(add("iframe", { src: at("frame") }), "load"),
      settled(new WebSocket(`ws://${server}/websocket`), "open", "error"),
    ]);
    add("a", { href: at("link"), textContent: "link" });
    add("form", { action: at("form"), method: "POST" }).appendChild(document.createElement("button"));
  }, server);
  const [tab] = await Promise.all([page.context().waitForEvent("page"), page.click("a", { modifiers: ["Control"] })]);
  await tab.waitForURL("**/link");
  await tab.close();
  await Promise.all([page.waitForURL("**/form"), page.click("button")]);
  const handled = await (await fetch(`http://${server}/handled`)).json();
  return KINDS.filter((kind) => handled.metadata.includes(kind));
}

async function otherSite() {
  const site = createServer((_, response) => response.setHeader("content-type", "text/html").end("<body></body>"));
  await once(site.listen(0, ownIp()).unref(), "listening");
  return `http://${site.address().address}:${site.address().port}`;
}

await run(TESTS, async (context) => {
  [allowed, foreign] = [await otherSite(), await otherSite()];
  const daemon = `all-routes-daemon --apiserver ${ownIp()}:6443 --web ${server} --cors-origin ${allowed}`;
  await member(daemon, "w1", "--bootstrap");
  page = await context.newPage();
});
