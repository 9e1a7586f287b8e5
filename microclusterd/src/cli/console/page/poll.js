// Loads the parts of a page repeatedly, so that every page follows the cluster, and recovers with it.
import { failure, pause, show } from "./dom.js";
import { applySearch } from "./search.js";

const INTERVAL = 2000;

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
