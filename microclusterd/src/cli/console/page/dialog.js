// Confirmation and result dialogs.
import { button, el, failure } from "./dom.js";

/** What had the focus before the first dialog. */
let opener = null;

function dialog(title, ...content) {
  const isOpen = () => document.querySelector("dialog") !== null;
  if (!isOpen()) opener = document.activeElement;
  const box = el("dialog", { "aria-labelledby": "dialog-title" }, el("h2", { id: "dialog-title" }, title), ...content);
  document.body.append(box);
  box.addEventListener("close", () => {
    box.remove();
    // The change may have replaced what had the focus.
    if (!isOpen()) (opener.isConnected ? opener : document.querySelector("main")).focus({ preventScroll: true });
  });
  box.showModal();
  return box;
}

/**
 * Asks before a change, and makes it. The dialog stays open with the error if the change fails.
 * `fields` are the inputs of the question, and `change` gets their values by name.
 */
export function confirm({ title, text, fields = [], action, dismissal = "Cancel", danger = false, change }) {
  const problem = el("div");
  const form = el("form", { method: "dialog" },
    text && el("p", {}, text),
    fields,
    problem,
    el("menu", {},
      button(dismissal, () => box.close()),
      el("button", { class: danger ? "danger" : "primary" }, action)));
  const box = dialog(title, form);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const submit = form.querySelector("menu > :last-child");
    submit.disabled = true;
    problem.replaceChildren();
    try {
      await change(Object.fromEntries(new FormData(form)));
      box.close();
    } catch (error) {
      problem.replaceChildren(failure(error));
      submit.disabled = false;
      submit.focus();
    }
  });
}

/** Shows a secret or a command once, to be copied. */
export function reveal(title, text, secret) {
  const copy = button("Copy", async () => {
    await navigator.clipboard.writeText(secret);
    copy.textContent = "Copied";
  }, "primary");
  const box = dialog(title,
    el("p", {}, text),
    el("textarea", { readonly: true, rows: 5, "aria-label": title, onfocus: (event) => event.target.select() }, secret),
    el("menu", {}, button("Close", () => box.close()), copy));
}

/** Shows a long text. */
export function inspect(title, text) {
  const close = button("Close", () => box.close(), "primary");
  const box = dialog(title, el("pre", { tabindex: 0 }, text), el("menu", {}, close));
  box.className = "wide";
}

/** An input with its label, and a hint below. */
export function field(name, label, { hint, ...properties } = {}) {
  const input = el("input", { id: `field-${name}`, name, autocomplete: "off", spellcheck: "false", ...properties });
  return el("p", { class: "field" },
    el("label", { for: `field-${name}` }, label), input, hint && el("small", {}, hint));
}

export function checkbox(name, label) {
  return el("p", { class: "check" }, el("label", {}, el("input", { type: "checkbox", name }), label));
}
