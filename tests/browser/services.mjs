// An S3 server and an OpenID Connect issuer on loopback, with only what a daemon and microctl need on their main paths.
import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";

/** Serves until the process exits, and returns the origin. `respond` returns the status, the body and the headers. */
async function serve(respond) {
  const server = createServer(async (request, response) => {
    const body = await buffer(request).catch(() => null);
    if (!body) return;
    const [status, content, headers] = respond(new URL(request.url, `http://${request.headers.host}`), request, body);
    response.writeHead(status, headers).end(content);
  });
  server.on("connection", (socket) => socket.unref());
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

/** One bucket, which rejects all writes while `isFull` is set. */
export async function s3Server() {
  const [objects, bucket] = [new Map(), { isFull: false }];
  const error = (status, code) => [status, `<Error><Code>${code}</Code></Error>`];
  bucket.url = await serve(({ pathname, searchParams }, { method }, body) => {
    const key = pathname.split("/").slice(2).join("/");
    if (!key) {
      const entries = [...objects.keys()].filter((name) => name.startsWith(searchParams.get("prefix"))).sort()
        .map((name) => `<Contents><Key>${name}</Key><Size>${objects.get(name).length}</Size></Contents>`);
      return [200, `<ListBucketResult><IsTruncated>false</IsTruncated>${entries.join("")}</ListBucketResult>`];
    }
    if (method === "PUT") {
      if (bucket.isFull) return error(403, "QuotaExceeded");
      objects.set(key, body);
      return [200, "", { ETag: '"1"' }];
    }
    if (!objects.has(key)) return error(404, "NoSuchKey");
    if (method === "GET") return [200, objects.get(key)];
    objects.delete(key);
    return [204];
  });
  return bucket;
}

/** An issuer that signs in everybody with these claims, without a question. Returns its URL. */
export function issuer(claims) {
  const { publicKey, privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const json = (value) => [200, JSON.stringify(value), { "Content-Type": "application/json" }];
  return serve(({ origin, pathname, searchParams }) => {
    if (pathname === "/keys") return json({ keys: [{ ...publicKey.export({ format: "jwk" }), kid: "1" }] });
    if (pathname === "/authorize") {
      // The browser of the tests resolves no names.
      const { port } = new URL(searchParams.get("redirect_uri"));
      return [302, "", { Location: `http://127.0.0.1:${port}/?code=1&state=${searchParams.get("state")}` }];
    }
    if (pathname === "/token") {
      const now = Math.floor(Date.now() / 1000);
      const text = [{ alg: "ES256", kid: "1" }, { ...claims, iss: origin, iat: now, exp: now + 3600 }]
        .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
      const signature = sign("sha256", Buffer.from(text), { key: privateKey, dsaEncoding: "ieee-p1363" });
      return json({ id_token: `${text}.${signature.toString("base64url")}`, token_type: "Bearer" });
    }
    const [jwks_uri, authorization_endpoint, token_endpoint] = ["keys", "authorize", "token"]
      .map((path) => `${origin}/${path}`);
    return json({ issuer: origin, jwks_uri, authorization_endpoint, token_endpoint });
  });
}
