// The Objects page: a read-only view of Kubernetes objects.
import { inspect } from "./dialog.js";
import { ask, button, el, note, table, time } from "./dom.js";
import { fill } from "./poll.js";
import { search } from "./search.js";

export async function open(content) {
  const kinds = el("div", {}, note("Loading…"));
  const list = el("div", { id: "list", "aria-live": "polite" });
  const choose = (resource, chosen) => {
    for (const other of kinds.querySelectorAll("[aria-pressed]")) other.setAttribute("aria-pressed", other === chosen);
    // A late response fills an element that is no longer on the page.
    const objectList = el("section", {}, note("Loading…"));
    list.replaceChildren(objectList);
    fill(objectList, () => objects(resource));
  };
  const choice = ({ resource, count }) => el("li", {}, el("button",
    { type: "button", "aria-pressed": "false", onclick: (event) => choose(resource, event.currentTarget) },
    el("span", {}, breakable(resource)), el("span", {}, count ?? "1000+")));
  content.replaceChildren(
    el("h1", {}, "Objects"),
    el("div", { class: "columns" },
      el("section", { class: "tables", "aria-label": "Kinds" },
        el("h2", {}, "Kinds"), search("Search kinds", ".tables li"), kinds),
      list));
  await fill(kinds, async () => {
    const found = await ask("objects");
    return [found.length ? el("ul", {}, found.map(choice)) : note("There are no objects that you may list.")];
  });
  kinds.querySelector("button")?.click();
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
  const heading = el("div", { class: "heading" }, el("h2", {}, breakable(resource)), search("Search objects"));
  return [heading, ...rest, table(["Name", "Namespace", "Created"], found.map(row))];
}
