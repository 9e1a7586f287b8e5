// Reports on work that continues without a dialog. A notice stays on every page until the user dismisses it.
import { button, el, failure, note } from "./dom.js";

/** Adds a notice. `progress` may offer an action, and `done` and `failed` show the outcome. */
export function notice(title) {
  const box = document.querySelector("#notices").appendChild(el("div", { class: "run" }));
  const set = (message, ...actions) => box.replaceChildren(el("b", {}, `${title}:`), message, ...actions);
  const finish = (message) => {
    set(message, button("Dismiss", () => box.remove()));
    box.scrollIntoView({ block: "nearest" });
  };
  const status = note();
  return {
    progress(text, ...actions) {
      status.textContent = text;
      if (status.isConnected) return;
      set(status, ...actions);
      box.scrollIntoView({ block: "nearest" });
    },
    done: (text) => finish(note(text)),
    failed: (error) => finish(failure(error)),
  };
}
