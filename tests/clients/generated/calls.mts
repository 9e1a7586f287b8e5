// Calls core routes and an application's resources with the types from openapi-typescript.
import createClient from "openapi-fetch";
import type { components, paths } from "./myapp.mjs";

declare const process: { env: Record<string, string> };

function equal<T>(actual: T, expected: NoInfer<T>) {
  if (JSON.stringify(actual) !== JSON.stringify(expected)) throw new Error(`unexpected ${JSON.stringify(actual)}`);
}

const client = createClient<paths>({
  baseUrl: process.env.URL,
  headers: { Authorization: `Bearer ${process.env.TOKEN}` },
  querySerializer: { object: { style: "form", explode: true } },
});

equal((await client.GET("/core/1.0/cluster")).data?.metadata[0].role, "voter");
const path = { name: "nobody" };
equal((await client.GET("/core/1.0/cluster/{name}", { params: { path } })).error?.error_code, 404);
equal((await client.POST("/core/internal/sql", { body: { query: "SELEC" } })).error?.error_code, 400);

const body = { name: "t", bytes: 5 };
const added = await client.POST("/1.0/disks", { body });
equal([added.response.status, added.data?.metadata.zone], [201, null]);
equal(added.response.headers.get("location"), "/1.0/disks/t");
equal((await client.POST("/1.0/disks", { body })).error?.error_code, 409);
// @ts-expect-error: the types reject what the daemon rejects.
equal((await client.POST("/1.0/disks", { body: { name: "u" } })).error?.error_code, 400);

const listed = await client.GET("/1.0/disks", { params: { query: { others: { name: "t" } } } });
const page: components["schemas"]["DiskPage"] | undefined = listed.data?.metadata;
equal(page?.items, [{ ...body, zone: null }]);
const params = { path: { name: "t" } };
equal((await client.DELETE("/1.0/disks/{name}", { params })).response.status, 200);
equal((await client.GET("/1.0/disks/{name}", { params })).error?.error_code, 404);

const check = (...name: string[]) => client.GET("/1.0/checks", { params: { query: { name, target: "c1" } } });
equal((await check("a", "b")).data?.metadata, ["a", "b"]);
const { error } = await check("a", "b", "c");
equal([error?.type, error?.error_code, error?.metadata], ["error", 422, ["a", "b", "c"]]);
const settings = await client.PUT("/1.0/settings", { body: { policies: { a: { Copies: 3 } } } });
equal(settings.data?.metadata.policies.a, { Copies: 3 });
