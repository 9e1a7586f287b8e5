// Loads the parts of a page, and repeats that after an error, so that every page recovers with the cluster.
import { failure, pause, show } from "./dom.js";
import { applySearch } from "./search.js";

const INTERVAL = 2000;

/** Fills `target` with the nodes that `load` returns. Until that succeeds, it shows the error and tries again. */
export async function fill(target, load) {
  for (; target.isConnected; await pause(INTERVAL)) {
    try {
      target.replaceChildren(...await load());
      return;
    } catch (error) {
      show(target, failure(error));
    }
  }
}

/** Keeps `target` up to date while it is on the page. Returns a function that updates it immediately. */
export function poll(target, load, interval = INTERVAL) {
  let [sent, shown] = [0, 0];
  const update = async () => {
    const number = ++sent;
    const nodes = await load().catch(failure);
    if (number < shown) return;
    shown = number;
    show(target, nodes);
    applySearch(document.body);
  };
  (async () => {
    for (; target.isConnected; await pause(interval)) if (!document.hidden) await update();
  })();
  return update;
}
