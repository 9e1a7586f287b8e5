// The Objects page: a read-only view of Kubernetes objects.
import { inspect } from "./dialog.js";
import { ask, button, el, note, table, time } from "./dom.js";
import { poll } from "./poll.js";
import { search } from "./search.js";

/** Counting the kinds takes a request for each of them. */
const KINDS_INTERVAL = 5000;

export function open(content) {
  const kinds = el("div", {}, note("Loading…"));
  const list = el("div", { id: "list" });
  let chosen = null;
  const choose = (resource) => {
    chosen = resource;
    for (const kind of kinds.querySelectorAll("button")) kind.setAttribute("aria-pressed", kind.value === chosen);
    // A late response fills an element that is no longer on the page.
    const objectList = el("div", {}, note("Loading…"));
    const heading = el("div", { class: "heading" }, el("h2", {}, breakable(resource)), search("Search objects"));
    list.replaceChildren(el("section", {}, heading, objectList));
    poll(objectList, () => objects(resource));
  };
  const choice = ({ resource, count }) => el("li", {}, el("button",
    { type: "button", value: resource, "aria-pressed": `${resource === chosen}`, onclick: () => choose(resource) },
    el("span", {}, breakable(resource)), el("span", {}, count ?? "1000+")));
  content.replaceChildren(
    el("h1", {}, "Objects"),
    el("div", { class: "columns" },
      el("section", { class: "tables", "aria-label": "Kinds" },
        el("h2", {}, "Kinds"), search("Search kinds", ".tables li"), kinds),
      list));
  poll(kinds, async () => {
    const found = await ask("objects");
    if (chosen === null && found.length) choose(found[0].resource);
    return [found.length ? el("ul", {}, found.map(choice)) : note("There are no objects that you may list.")];
  }, KINDS_INTERVAL);
}

/** A long name, which a narrow column breaks at its dots. */
const breakable = (name) => name.split(/(?<=\.)/).flatMap((part) => [part, el("wbr")]);

async function objects(resource) {
  const path = `objects/${encodeURIComponent(resource)}`;
  const { objects: found, is_truncated } = await ask(path);
  const open = (name, namespace) => inspect(name, async () => (
    [await ask(`${path}/${encodeURIComponent(name)}?namespace=${encodeURIComponent(namespace)}`)]));
  const row = ({ namespace, name, created, is_deleting }) => [
    el("span", {}, button(name, () => open(name, namespace), "link"),
      is_deleting && el("span", { class: "state warning" }, "deleting")),
    namespace || "–",
    created ? time(created) : "–",
  ];
  const rest = is_truncated ? [note(`The first ${found.length}; kubectl lists all.`)] : [];
  return found.length ? [...rest, table(["Name", "Namespace", "Created"], found.map(row))] : note("There are none.");
}
