// Shows the machines, and updates them as they change.
const [form, table, template] = ["form", "table", "template"].map((name) => document.querySelector(name));
const [summary, rows] = [document.querySelector("#summary"), table.tBodies[0]];
// One step at a time, so that an older answer never replaces a newer one.
let steps = Promise.resolve();
const then = (step) => { steps = steps.then(step).catch((error) => { summary.textContent = error.message; }); };

async function ask(path, options) {
  const answer = await fetch(path, options);
  const { metadata, error } = await answer.json();
  if (answer.status === 401 || answer.status === 403) [form.hidden, table.hidden] = [false, true];
  if (answer.status === 403) throw new Error("Please sign in");
  if (!answer.ok && answer.status !== 404) throw new Error(error);
  return answer.ok ? metadata : null;
}

function show(name, machine) {
  [...rows.rows].find((row) => row.id === name)?.remove();
  if (machine) {
    const row = template.content.cloneNode(true).firstElementChild;
    [row.id, row.className] = [name, machine.status];
    const [title, rack, labels, reserved] = row.cells;
    [title.textContent, title.title, rack.textContent] = [name, machine.status, machine.rack];
    for (const [label, value] of Object.entries(machine.labels)) {
      labels.appendChild(document.createElement("span")).textContent = `${label}: ${value}`;
    }
    const until = new Date(machine.until).toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
    if (machine.holder) reserved.textContent = `${machine.holder}, until ${until}`;
    rows.insertBefore(row, [...rows.rows].find((other) => other.id > name) ?? null);
  }
  const up = rows.querySelectorAll(".up").length;
  summary.textContent = `${up} of ${rows.rows.length} machines are up`;
}

async function showAll() {
  rows.replaceChildren();
  for (let next = "/1.0/machines?limit=1000"; next;) {
    const page = await ask(next);
    page.items.forEach((machine) => show(machine.name, machine));
    next = page.next;
  }
  [form.hidden, table.hidden] = [true, false];
}

function follow() {
  const changes = new EventSource("/1.0/watch");
  changes.onopen = () => then(showAll);
  changes.onmessage = ({ data }) => {
    const name = JSON.parse(data).key;
    then(async () => show(name, await ask(`/1.0/machines/${name}`)));
  };
  changes.onerror = () => {
    summary.textContent = "Connecting…";
    // The browser connects again by itself, unless the answer was an error.
    if (changes.readyState !== EventSource.CLOSED) return;
    then(() => ask("/1.0/machines?limit=1"));
    then(() => { if (form.hidden) setTimeout(follow, 1000); });
  };
}

form.onsubmit = (event) => {
  event.preventDefault();
  const headers = { Authorization: `Bearer ${form.token.value}` };
  then(async () => { await ask("/core/1.0/users/session", { method: "POST", headers }); form.hidden = true; follow(); });
};
follow();
