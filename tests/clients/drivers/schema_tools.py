"""Tests schema tools with the settings of doc/clients.md. See run.py.

Each tool starts with an empty schema, and goes through VERSIONS: it creates `authors` and their `books`, rebuilds the
parent table to make a column NOT NULL, and renames that table. The rows must survive.
"""

import contextlib
import json
import os
import pty
import select
import shutil
import subprocess
import tempfile
import textwrap
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

DEADLINE = 120
# The name of the parent table, and whether its column `name` is NOT NULL.
VERSIONS = [("authors", False), ("authors", True), ("writers", True)]
NO_TELEMETRY = {"CHECKPOINT_DISABLE": "1", "PRISMA_HIDE_UPDATE_MESSAGE": "1", "DO_NOT_TRACK": "1"}
CASCADE = "would delete or change rows of books"
LOST_PRAGMA = "PRAGMA foreign_keys=OFF may have no effect"

Sql = Callable[[str], list[list]]


@dataclass
class Project:
    directory: Path
    installed: Path
    environment: dict[str, str]
    sql: Sql

    def url(self, path: str = "/foreign-keys-off/") -> str:
        return f"{self.environment['MEMBER_URL']}{path}?authToken={self.environment['TOKEN']}"

    def write(self, name: str, text: str) -> None:
        (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / name).write_text(textwrap.dedent(text))
        # Python would miss a change within the same second.
        shutil.rmtree((self.directory / name).with_name("__pycache__"), ignore_errors=True)

    def run(self, program: str, *arguments: str, error: str = "", prompt: tuple[bytes, bytes] | None = None) -> str:
        """Runs an installed program in a terminal. `prompt` is a question and the keys that answer it."""
        terminal, child = pty.openpty()
        streams = {"stdin": child, "stdout": child, "stderr": child}
        command, output = [self.installed / program, *arguments], b""
        with subprocess.Popen(command, cwd=self.directory, env=self.environment, **streams) as process:
            os.close(child)
            try:
                # Reading fails when the program has exited.
                with contextlib.suppress(OSError):
                    while select.select([terminal], [], [], DEADLINE)[0] and (chunk := os.read(terminal, 65536)):
                        output += chunk
                        if prompt and prompt[0] in output:
                            os.write(terminal, prompt[1])
                            prompt = None
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(DEADLINE)
            finally:
                process.kill()
                os.close(terminal)
        text = output.decode()
        assert bool(process.returncode) == bool(error) and error in text, f"{program} {arguments}: {text}"
        return text

    def versions(self) -> Iterator[tuple[int, str, bool]]:
        """Yields each version, and checks that the caller has migrated to it."""
        for number, (parent, is_required) in enumerate(VERSIONS, 1):
            yield number, parent, is_required
            if number == 1:
                self.sql("INSERT INTO authors (id, name) VALUES (1, 'Ann'); INSERT INTO books (author) VALUES (1)")
            found = self.sql(f"""
                SELECT parent.name, link."table", info."notnull"
                FROM books JOIN {parent} parent ON parent.id = author, pragma_foreign_key_list('books') link,
                    pragma_table_info('{parent}') info WHERE info.name = 'name'""")
            assert found == [["Ann", parent, is_required]], f"version {number}: {found}"


def drizzle_versions(project: Project) -> Iterator[Callable[[str], str]]:
    def run(command: str) -> str:
        return project.run("node/node_modules/.bin/drizzle-kit", command, prompt=(b"rename table", b"\x1b[B\r"))

    (project.directory / "node_modules").symlink_to(project.installed / "node/node_modules")
    config = {"dialect": "sqlite", "schema": "schema.js", "out": "out", "dbCredentials": {"url": project.url()}}
    project.write("drizzle.config.json", json.dumps(config))
    for _, parent, is_required in project.versions():
        project.write("schema.js", f"""
            import {{ integer, sqliteTable, text }} from "drizzle-orm/sqlite-core";
            const name = text(){".notNull()" if is_required else ""};
            export const parent = sqliteTable("{parent}", {{ id: integer().primaryKey(), name }});
            const author = integer().references(() => parent.id, {{ onDelete: "cascade" }});
            const id = integer().primaryKey({{ autoIncrement: true }});
            export const books = sqliteTable("books", {{ id, author }});
            """)
        yield run


def drizzle_push(project: Project) -> None:
    for run in drizzle_versions(project):
        assert "Changes applied" in (output := run("push")), output
    run("pull")
    pulled = json.loads((project.directory / "out/meta/0000_snapshot.json").read_text())
    assert sorted(pulled["tables"]) == ["books", "writers"], pulled


def drizzle_migrate(project: Project) -> None:
    for run in drizzle_versions(project):
        run("generate")
        run("migrate")


def alembic(project: Project) -> None:
    project.write("script.py.mako", """
        import sqlalchemy as sa
        from alembic import op
        revision, down_revision = ${repr(up_revision)}, ${repr(down_revision)}
        def upgrade():
            ${upgrades or "op.rename_table('authors', 'writers')"}
        """)
    project.write("alembic.ini", "[alembic]\nscript_location = .")
    (project.directory / "versions").mkdir()
    for number, parent, is_required in project.versions():
        project.write("env.py", f"""
            import os, sys, libsql
            from alembic import context
            from sqlalchemy import Column, ForeignKey, Integer, MetaData, Table, Text, create_engine
            sys.modules["libsql_experimental"] = libsql
            metadata = MetaData()
            name = Column("name", Text, nullable={not is_required})
            Table("{parent}", metadata, Column("id", Integer, primary_key=True), name)
            author = Column("author", ForeignKey("{parent}.id", ondelete="CASCADE"), index=True)
            Table("books", metadata, Column("id", Integer, primary_key=True), author)
            path = "" if context.get_x_argument() else "/foreign-keys-off/"
            connect = lambda: libsql.connect(os.environ["MEMBER_URL"] + path, auth_token=os.environ["TOKEN"])
            with create_engine("sqlite+libsql://", creator=connect).begin() as connection:
                if context.get_x_argument() != ["no-pragma"]:
                    connection.exec_driver_sql("PRAGMA foreign_keys=OFF")
                context.configure(connection, target_metadata=metadata, render_as_batch=True)
                context.run_migrations()
            """)
        # Autogenerate does not detect a new name, so the template has that migration.
        project.run("python/bin/alembic", "revision", *(["--autogenerate"] if parent == "authors" else []))
        if number == 2:
            project.run("python/bin/alembic", "-x", "plain-url", "upgrade", "head", error=LOST_PRAGMA)
            project.run("python/bin/alembic", "-x", "no-pragma", "upgrade", "head", error=CASCADE)
            project.sql("DROP TABLE IF EXISTS _alembic_tmp_authors")
        project.run("python/bin/alembic", "upgrade", "head")
    project.run("python/bin/alembic", "check")


def goose(project: Project) -> None:
    migrations = [
        """CREATE TABLE authors (id INTEGER PRIMARY KEY, name TEXT);
        CREATE TABLE books (id INTEGER PRIMARY KEY, author REFERENCES authors ON DELETE CASCADE);""",
        """-- +goose NO TRANSACTION
        PRAGMA foreign_keys=OFF;
        CREATE TABLE rebuilt (id INTEGER PRIMARY KEY, name TEXT NOT NULL);
        INSERT INTO rebuilt SELECT * FROM authors;
        DROP TABLE authors;
        ALTER TABLE rebuilt RENAME TO authors;
        PRAGMA foreign_key_check;
        PRAGMA foreign_keys=ON;""",
        "ALTER TABLE authors RENAME TO writers;",
    ]
    for number, _, _ in project.versions():
        project.write(f"{number}_step.sql", f"-- +goose Up\n{migrations[number - 1]}\n")
        if number == 2:
            project.run("bin/goose", project.url(""), error=LOST_PRAGMA)
        project.run("bin/goose", project.url())


def prisma_versions(project: Project) -> Iterator[tuple[int, Callable[..., str]]]:
    def run(*arguments: str) -> str:
        return project.run("optional/node/node_modules/.bin/prisma", *arguments)

    (project.directory / "node_modules").symlink_to(project.installed / "optional/node/node_modules")
    project.write("prisma.config.mjs", f"""
        import {{ PrismaLibSQL }} from "@prisma/adapter-libsql";
        const adapter = async () => new PrismaLibSQL({{ url: "{project.url()}" }});
        export default {{ experimental: {{ adapter: true }}, engine: "js", adapter }};
        """)
    for number, parent, is_required in project.versions():
        project.write("schema.prisma", f"""
            generator client {{
              provider = "prisma-client-js"
              engineType = "client"
            }}
            datasource db {{
              provider = "sqlite"
              url = "file:unused"
            }}
            model {parent} {{
              id Int @id @default(autoincrement())
              name String{"" if is_required else "?"}
              books books[]
            }}
            model books {{
              id Int @id @default(autoincrement())
              author Int
              parent {parent} @relation(fields: [author], references: [id], onDelete: Cascade)
            }}
            """)
        # Prisma does not detect a new name.
        project.write("rename.sql", "ALTER TABLE authors RENAME TO writers;")
        yield number, run


def prisma_push(project: Project) -> None:
    for number, run in prisma_versions(project):
        if number == 3:
            run("db", "execute", "--file", "rename.sql", "--schema", "schema.prisma")
        run("db", "push", "--skip-generate")


def prisma_migrate(project: Project) -> None:
    for number, run in prisma_versions(project):
        script = f"migrations/{number}/migration.sql"
        project.write(script, (project.directory / "rename.sql").read_text())
        if number < 3:
            source = "--from-empty" if number == 1 else "--from-schema-datamodel=previous.prisma"
            run("migrate", "diff", source, "--to-schema-datamodel=schema.prisma", "--script", "--output", script)
        run("migrate", "deploy")
        (project.directory / "schema.prisma").rename(project.directory / "previous.prisma")


def django(project: Project) -> None:
    def run(*arguments: str, error: str = "") -> str:
        return project.run("optional/python/bin/python", "-m", "django", *arguments, "--settings=settings", error=error)

    project.write("settings.py", """
        import os
        url = os.environ["MEMBER_URL"] + "/foreign-keys-off/"
        DATABASES = {"default": {"ENGINE": "django_libsql", "NAME": url, "AUTH_TOKEN": os.environ["TOKEN"]}}
        INSTALLED_APPS = ["django.contrib.contenttypes", "django.contrib.auth", "shop"]
        DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
        """)
    project.write("shop/__init__.py", "")
    for _, parent, is_required in project.versions():
        project.write("shop/models.py", f"""
            from django.db import models
            class Author(models.Model):
                name = models.TextField(null={not is_required}, unique={is_required}, default="")
                portrait, height = models.BinaryField(null=True), models.FloatField(null=True)
                class Meta:
                    db_table = "{parent}"
            class Book(models.Model):
                author = models.ForeignKey(Author, models.CASCADE, db_column="author")
                class Meta:
                    db_table = "books"
            """)
        run("makemigrations", "shop")
        run("migrate")
    run("shell", "-c", textwrap.dedent("""
        bob = Author.objects.get(id=Author.objects.create(name="Bob", portrait=b"ab", height=1.5).id)
        assert (bob.portrait, bob.height) == (b"ab", 1.5), vars(bob)
        from django.db import transaction
        with transaction.atomic():
            Author.objects.update(height=2)
            Author.objects.update(name="Ann")"""), error="IntegrityError")
    assert project.sql("SELECT height FROM writers ORDER BY id") == [[None], [1.5]]


TOOLS = [drizzle_push, drizzle_migrate, alembic, goose, prisma_push, prisma_migrate, django]


def test(name: str, installed: Path, environment: dict[str, str], sql: Sql) -> None:
    """Runs one tool, and drops its tables. `sql` runs a script as an admin."""
    tables = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite%'"
    before, tool = sql(tables), next(tool for tool in TOOLS if tool.__name__ == name)
    # Python's tools start many times, and would compile their packages each time.
    environment = os.environ | NO_TELEMETRY | environment | {"PYTHONDONTWRITEBYTECODE": ""}
    with tempfile.TemporaryDirectory() as directory:
        tool(Project(Path(directory), installed, environment, sql))
    sql("PRAGMA foreign_keys=OFF;" + "".join(f"DROP TABLE {row[0]};" for row in sql(tables) if row not in before))
