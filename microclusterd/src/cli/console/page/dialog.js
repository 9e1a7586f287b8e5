// Confirmation and result dialogs.
import { button, el, failure, note } from "./dom.js";
import { notice } from "./notices.js";

const SENT = "The request was sent, and cannot be cancelled. Waiting for its outcome…";

/** What had the focus before the first dialog. */
let opener = null;

/** The dialog that the first click of a series has hit; `null` for the page. */
let clicked = null;

// The first click of a double click can open or close a dialog. The second is not meant for what is there then.
for (const type of ["mousedown", "click"]) {
  addEventListener(type, (event) => {
    const target = event.target.closest("dialog");
    if (event.detail < 2) clicked = target;
    if (target === clicked) return;
    event.preventDefault();
    event.stopPropagation();
  }, { capture: true });
}

// The same for a key that is held down.
addEventListener("keydown", (event) => {
  if (event.repeat && event.key === "Enter" && !event.target.matches("#query")) event.preventDefault();
}, { capture: true });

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

/** Closes the dialogs that belong to a page. A secret stays, because it is shown only once. */
export function closeDialogs() {
  for (const box of document.querySelectorAll("dialog:not(.secret)")) box.close();
}

/**
 * Asks before a change, and makes it. The dialog stays open with the error if the change fails. If it is closed while
 * the change runs, a notice shows the outcome. `fields` are the inputs, and `change` gets their values by name.
 */
export function confirm({ title, text, fields = [], action, dismissal = "Cancel", danger = false, change }) {
  const status = el("div", { "aria-live": "polite" });
  const dismiss = button(dismissal, () => box.close());
  // In a field, a second Enter would submit the form.
  dismiss.autofocus = !fields.some((node) => node?.querySelector?.("[required]"));
  const submit = el("button", { class: danger ? "danger" : "primary" }, action);
  const form = el("form", { method: "dialog" },
    text && el("p", {}, text), fields, status, el("menu", {}, dismiss, submit));
  const box = dialog(title, form);
  let report = null;
  const reported = () => (report ??= notice(title.replace(/\?$/, "")));
  const setPending = (isPending, message) => {
    submit.disabled = isPending;
    dismiss.textContent = isPending ? "Close" : dismissal;
    status.replaceChildren(...message);
  };
  box.addEventListener("close", () => { if (submit.disabled) reported().progress(SENT); });
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    setPending(true, [note(SENT)]);
    try {
      await change(Object.fromEntries(new FormData(form)));
      setPending(false, []);
      if (box.open) box.close();
      else reported().done("Done.");
    } catch (error) {
      setPending(false, [failure(error)]);
      // The outcome of a failed request may be unknown, so there may be nothing to cancel.
      dismiss.textContent = "Close";
      if (box.open) submit.focus();
      else reported().failed(error);
    }
  });
}

/** Shows a secret or a command once, to be copied. Each of the `paragraphs` is a text or a list of nodes. */
export function reveal(title, paragraphs, secret) {
  const copy = button("Copy", async () => {
    await navigator.clipboard.writeText(secret);
    copy.textContent = "Copied";
  }, "primary");
  const box = dialog(title,
    paragraphs.map((paragraph) => el("p", {}, paragraph)),
    el("textarea", { readonly: true, rows: 5, "aria-label": title, onfocus: (event) => event.target.select() }, secret),
    el("menu", {}, button("Close", () => box.close()), copy));
  box.className = "secret";
}

/** Shows a long text, whose nodes `load` returns. The dialog opens first, so a second click opens none. */
export async function inspect(title, load) {
  const text = el("pre", { tabindex: 0 }, "Loading…");
  const box = dialog(title, text, el("menu", {}, button("Close", () => box.close(), "primary")));
  box.className = "wide";
  try {
    const nodes = await load();
    text.replaceChildren();
    for (const node of nodes) text.append(node);
  } catch (error) {
    text.replaceWith(failure(error));
  }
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
