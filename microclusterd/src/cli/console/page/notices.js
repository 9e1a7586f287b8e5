// Reports on work that continues without a dialog. A notice is on every page; a failure stays until it is dismissed.
import { button, el, failure, note } from "./dom.js";

/** How long a success stays. */
const DONE_TIME = 8000;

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
    done(text) {
      finish(note(text));
      // Timers also run in a hidden tab, but frames do not.
      requestAnimationFrame(() => setTimeout(() => box.remove(), DONE_TIME));
    },
    failed: (error) => finish(failure(error)),
  };
}
