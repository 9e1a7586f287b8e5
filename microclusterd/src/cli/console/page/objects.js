// The Objects page: a read-only view of Kubernetes objects.
import { inspect } from "./dialog.js";
import { ask, button, el, failure, note, table, time } from "./dom.js";
import { search } from "./search.js";

export async function open(content) {
  const kinds = await ask("objects");
  const list = el("section", { id: "list", "aria-live": "polite" }, note("Choose a kind."));
  const choose = async (resource, count, chosen) => {
    for (const other of content.querySelectorAll(".tables [aria-pressed]")) other.setAttribute("aria-pressed", "false");
    chosen.setAttribute("aria-pressed", "true");
    const nodes = await objects(resource, count).catch((error) => [failure(error)]);
    if (chosen.getAttribute("aria-pressed") === "true") list.replaceChildren(...nodes);
  };
  const choice = ({ resource, count }) => el("li", {}, el("button",
    { type: "button", "aria-pressed": "false", onclick: (event) => choose(resource, count, event.currentTarget) },
    el("span", {}, breakable(resource)), el("span", {}, count ?? "1000+")));
  content.replaceChildren(
    el("h1", {}, "Objects"),
    el("div", { class: "columns" },
      el("section", { class: "tables", "aria-label": "Kinds" },
        el("h2", {}, "Kinds"), search("Search kinds", ".tables li"),
        kinds.length ? el("ul", {}, kinds.map(choice)) : note("There are no objects that you may list.")),
      list));
  content.querySelector(".tables button")?.click();
}

/** A long name, which a narrow column breaks at its dots. */
const breakable = (name) => name.split(/(?<=\.)/).flatMap((part) => [part, el("wbr")]);

async function objects(resource, count) {
  const found = await ask(`objects/${encodeURIComponent(resource)}`);
  const open = async (name, namespace) => {
    const path = `objects/${encodeURIComponent(resource)}/${encodeURIComponent(name)}`;
    const text = ask(`${path}?namespace=${encodeURIComponent(namespace)}`);
    inspect(name, await text.catch((error) => error.message));
  };
  const row = ({ namespace, name, created, is_deleting }) => [
    el("span", {}, button(name, () => open(name, namespace), "link"),
      is_deleting && el("span", { class: "state warning" }, "deleting")),
    namespace || "–",
    created ? time(created) : "–",
  ];
  const rest = found.length < (count ?? Infinity) ? [note(`The first ${found.length}; kubectl lists all.`)] : [];
  const heading = el("div", { class: "heading" }, el("h2", {}, breakable(resource)), search("Search objects"));
  return [heading, ...rest, table(["Name", "Namespace", "Created"], found.map(row))];
}
