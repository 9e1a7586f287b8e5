// A client of the REST API. Run it with `NODE_EXTRA_CA_CERTS=$CLUSTER_CRT node main.mts`, on Node.js 26 or later.
const members = process.env.MEMBERS!.split(" ");
let turn = 0;

/** Tries each member in turn until `read` has consumed a complete response. */
async function call<T>(path: string, body: string | null, more: object, read: (reply: Response) => Promise<T>) {
  for (let attempt = 0; attempt < 10; attempt++) {
    const headers = { Authorization: `Bearer ${process.env.TOKEN}`, ...more };
    const request = body ? { method: "POST", body, headers, signal: AbortSignal.timeout(45_000) } : { headers };
    const reply = await fetch(`https://${members[turn++ % members.length]}${path}`, request).catch(() => null);
    if (reply?.ok) try { return await read(reply); } catch { /* The connection closed. */ }
    else if (reply && ![429, 503, 504].includes(reply.status)) throw new Error(await reply.text());
    await new Promise((resume) => setTimeout(resume, 1000));
  }
  throw new Error("no member responds");
}

async function sql(query: string, ...parameters: unknown[]): Promise<unknown[][]> {
  const [body, key] = [JSON.stringify({ query, parameters }), { "Idempotency-Key": crypto.randomUUID() }];
  return (await call<any>("/core/internal/sql", body, key, (reply) => reply.json())).metadata.Results[0].rows;
}

await sql("CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, item TEXT)");
console.log(`order ${(await sql("INSERT INTO orders (item) VALUES (?1) RETURNING id", "tea"))[0][0]}`);
const position = { "Last-Event-ID": "0" };
for (;;) await call("/core/1.0/events", null, position, async (reply) => {
  let rest = "";
  for await (const text of reply.body!.pipeThrough(new TextDecoderStream())) {
    const lines = (rest + text).split("\n");
    rest = lines.pop()!;
    for (const event of lines.filter((line) => line.startsWith("data:")).map((line) => JSON.parse(line.slice(5)))) {
      position["Last-Event-ID"] = String(event.number);
      console.log(event.kind);
    }
  }
});
