// Tests @libsql/client, Drizzle with its migrations, and Kysely. See run.py.
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

import { createClient } from "@libsql/client";
import { LibsqlDialect } from "@libsql/kysely-libsql";
import { eq } from "drizzle-orm";
import { drizzle } from "drizzle-orm/libsql";
import { migrate } from "drizzle-orm/libsql/migrator";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
import { Kysely } from "kysely";
import { Migrator } from "kysely/migration";

const authToken = process.env.TOKEN;

async function testClient(client) {
  await client.executeMultiple("CREATE TABLE js (id INTEGER PRIMARY KEY, value); INSERT INTO js VALUES (1, 1)");
  for (const value of [null, 1.5, "é\n", new Uint8Array([0, 255]).buffer]) {
    const { rows } = await client.execute("INSERT INTO js (value) VALUES (:value) RETURNING value", { value });
    assert.deepEqual(rows[0].value, value);
  }
  const failing = client.batch(["DELETE FROM js WHERE id > 1", "INSERT INTO js VALUES (1, 2)"], "write");
  await assert.rejects(failing, { code: "SQLITE_CONSTRAINT_PRIMARYKEY", statementIndex: 1 });
  assert.equal((await client.batch(["SELECT count(*) FROM js"], "read"))[0].rows[0][0], 5);
  await assert.rejects(client.execute("SELECT * FROM core_certificates"), { code: "FORBIDDEN" });
  const stranger = createClient({ url: process.env.MEMBER_URL, authToken: "mcu_wrong" });
  await assert.rejects(stranger.execute("SELECT 1"), { code: "UNAUTHORIZED" });
}

/** The statements with which drizzle-kit changes a column. */
function rebuild(table, columns) {
  const copy = `INSERT INTO __new_${table} SELECT * FROM ${table}`;
  const rename = `ALTER TABLE __new_${table} RENAME TO ${table}`;
  return [`CREATE TABLE __new_${table} (${columns})`, copy, `DROP TABLE ${table}`, rename];
}

async function testDrizzle(client) {
  const db = drizzle(client);
  const migrationsFolder = mkdtempSync(`${tmpdir()}/drizzle`);
  const entries = [];
  const addMigration = async (statements) => {
    const tag = `000${entries.length}`;
    entries.push({ idx: entries.length, when: entries.length + 1, tag, breakpoints: true });
    mkdirSync(`${migrationsFolder}/meta`, { recursive: true });
    writeFileSync(`${migrationsFolder}/meta/_journal.json`, JSON.stringify({ entries }));
    writeFileSync(`${migrationsFolder}/${tag}.sql`, statements.join(";--> statement-breakpoint\n"));
    await migrate(db, { migrationsFolder });
  };
  const authors = sqliteTable("authors", { id: integer().primaryKey(), name: text() });
  const books = sqliteTable("books", { id: integer().primaryKey(), author: integer() });
  const bookColumns = "id integer PRIMARY KEY, author integer REFERENCES authors (id) ON DELETE cascade";
  await addMigration([
    "CREATE TABLE authors (id integer PRIMARY KEY, name text)",
    `CREATE TABLE books (${bookColumns})`,
  ]);

  await db.transaction(async (tx) => {
    const [{ id }] = await tx.insert(authors).values({ name: "Ann" }).returning();
    await tx.insert(books).values({ author: id });
    const nested = tx.transaction(async (savepoint) => {
      await savepoint.delete(books);
      savepoint.rollback();
    });
    await assert.rejects(nested, /Rollback/);
  });
  // drizzle-kit turns foreign keys on after the first rebuild. In a transaction, that must have no effect.
  await addMigration([
    "PRAGMA foreign_keys=OFF",
    ...rebuild("books", `${bookColumns} NOT NULL`),
    "PRAGMA foreign_keys=ON",
    ...rebuild("authors", "id integer PRIMARY KEY, name text NOT NULL"),
  ]);
  await migrate(db, { migrationsFolder });
  rmSync(migrationsFolder, { recursive: true });
  const names = db.select({ name: authors.name }).from(books).innerJoin(authors, eq(books.author, authors.id));
  const [before, , after] = await db.batch([names, db.delete(authors), db.select().from(books)]);
  assert.deepEqual([before, after], [[{ name: "Ann" }], []]);
}

async function testKysely(client) {
  const db = new Kysely({ dialect: new LibsqlDialect({ client }) });
  const up = (db) => db.schema.createTable("pets").addColumn("name", "text").execute();
  const migrator = new Migrator({ db, provider: { getMigrations: async () => ({ pets: { up } }) } });
  assert.ifError((await migrator.migrateToLatest()).error);
  assert.equal((await db.insertInto("pets").values({ name: "Rex" }).executeTakeFirst()).insertId, 1n);
  const failing = db.transaction().execute(async (tx) => {
    await tx.deleteFrom("pets").execute();
    throw new Error("changed my mind");
  });
  await assert.rejects(failing, /changed my mind/);
  await db.transaction().execute((tx) => tx.updateTable("pets").set({ name: "Max" }).execute());
  assert.equal((await db.selectFrom("pets").select("name").executeTakeFirst()).name, "Max");
}

/** Alternates between the transactions of Drizzle and Kysely. */
async function writeLedger(client) {
  const ledger = sqliteTable("ledger", { driver: text(), number: integer(), part: integer() });
  const [orm, kysely] = [drizzle(client), new Kysely({ dialect: new LibsqlDialect({ client }) })];
  const kyselyInsert = (tx, row) => tx.insertInto("ledger").values(row).execute();
  for (let number = 0; number < 5000; number++) {
    const insertBoth = async (insert) => {
      for (const part of [1, 2]) await insert({ driver: "node", number, part });
    };
    try {
      if (number % 2) await orm.transaction((tx) => insertBoth((row) => tx.insert(ledger).values(row)));
      else await kysely.transaction().execute((tx) => insertBoth((row) => kyselyInsert(tx, row)));
      console.log(String(number));
    } catch (error) {
      console.error(`node: transaction ${number} failed: ${error.cause ?? error}`);
    }
    await sleep(100);
  }
}

for (const test of [testClient, testDrizzle, testKysely]) {
  await test(createClient({ url: process.env.MEMBER_URL, authToken }));
}
await writeLedger(createClient({ url: process.env.BALANCER_URL, authToken }));
