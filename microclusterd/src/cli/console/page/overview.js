// The Overview page: cluster health and graphs.
import { chart } from "./chart.js";
import { el, short, tile } from "./dom.js";
import { list } from "./events.js";
import { waitingNotice } from "./machines.js";

const EVENTS = 6;

export function live(seen, redraw) {
  const { cluster, error, moments, now } = seen;
  const { members } = cluster;
  const online = members.filter((member) => member.is_online).length;
  const leader = members.find((member) => member.leads);
  const newest = Object.values(moments.at(-1)?.members ?? {});
  const rates = (name) => newest.map((figures) => figures[name]);
  const each = members.map(({ name }, index) => ({ name, index, of: (moment) => moment.members[name] }));
  // All members apply the same entries, so one line is enough.
  const all = [{ name: "", index: 0, of: ({ members: own }) => (Object.keys(own).length ? Object.values(own) : null) }];
  const most = (name) => (figures) => Math.max(...figures.map((one) => one[name]));
  const elections = seen.events?.filter(({ kind }) => kind === "leader").map(({ at }) => Date.parse(at)) ?? [];
  const common = { moments, now, redraw, elections, series: each };
  return [
    ...waitingNotice(cluster.machines),
    el("dl", { class: "tiles" },
      tile("Members online", error ? "–" : `${online} of ${members.length}`),
      tile("Leader", error ? "–" : leader?.name ?? "unknown"),
      tile("Writes per second", newest.length ? short(Math.max(...rates("entries"))) : "–"),
      tile("Requests per second", newest.length ? short(rates("requests").reduce((sum, rate) => sum + rate, 0)) : "–")),
    el("section", { class: "charts", "aria-label": "Graphs" },
      chart({ ...common, title: "Writes per second", unit: "", series: all, value: most("entries"), least: 10 }),
      chart({ ...common, title: "Requests per second", unit: "", value: (figures) => figures.requests, least: 10 }),
      chart({ ...common, title: "Mean request latency", unit: " ms", value: (figures) => figures.request_ms }),
      chart({ ...common, title: "Mean disk sync latency", unit: " ms", value: (figures) => figures.sync_ms }),
      chart({ ...common, title: "Replication lag (entries)", unit: "", value: (figures) => figures.lag, least: 10 }),
      chart({ ...common, title: "CPU", unit: "%", value: (figures) => figures.processor * 100, least: 10 })),
    el("section", {},
      el("h2", {}, "Latest events"),
      list(seen.events?.slice(-EVENTS)),
      el("p", {}, el("a", { href: "#events" }, "All events"))),
  ];
}
