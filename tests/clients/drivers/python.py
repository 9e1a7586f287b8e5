"""Tests the `libsql` package and SQLAlchemy. See run.py."""

import os
import sys
import time

import libsql
import sqlalchemy
from sqlalchemy import ForeignKey, select, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship

# sqlalchemy-libsql imports the driver by its former name.
sys.modules["libsql_experimental"] = libsql


class Base(DeclarativeBase):
    pass


class Team(Base):
    __tablename__ = "teams"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(unique=True)
    players: Mapped[list[Player]] = relationship()


class Player(Base):
    __tablename__ = "players"
    id: Mapped[int] = mapped_column(primary_key=True)
    team: Mapped[int] = mapped_column(ForeignKey("teams.id"))


def engine_of(url):
    token = os.environ["TOKEN"]
    return sqlalchemy.create_engine("sqlite+libsql://", creator=lambda: libsql.connect(url, auth_token=token))


def test_libsql(url):
    connection = libsql.connect(url, auth_token=os.environ["TOKEN"])
    connection.execute("CREATE TABLE py (value ANY) STRICT")
    rows = [(None,), (2**31 - 1,), (1.5,), ("é\n",), (b"\x00\xff",)]
    connection.executemany("INSERT INTO py VALUES (?)", rows)
    connection.commit()
    connection.execute("DELETE FROM py")
    connection.rollback()
    assert connection.execute("SELECT value FROM py ORDER BY rowid").fetchall() == rows


def test_rebuild(url):
    connection = libsql.connect(url, auth_token=os.environ["TOKEN"])
    connection.execute("CREATE TABLE py_parent (id INTEGER PRIMARY KEY)")
    connection.execute("CREATE TABLE py_child (parent REFERENCES py_parent ON DELETE CASCADE)")
    for table in ("py_parent", "py_child"):
        connection.execute(f"INSERT INTO {table} VALUES (1)")
    connection.commit()
    for sql, cause in (("PRAGMA foreign_keys=OFF", "run it after BEGIN"), ("DROP TABLE py_parent", "rows of py_child")):
        try:
            connection.execute(sql)
            raise AssertionError(f"{sql} has succeeded, although the driver forgets the pragma")
        except ValueError as error:
            assert cause in str(error), error
    for sql in (
        "BEGIN",
        "PRAGMA foreign_keys=OFF",
        "DROP TABLE py_parent",
        "CREATE TABLE py_parent (id INTEGER PRIMARY KEY, name TEXT)",
        "INSERT INTO py_parent (id) VALUES (1)",
    ):
        connection.execute(sql)
    connection.commit()
    assert connection.execute("SELECT parent FROM py_child").fetchall() == [(1,)]


def test_sqlalchemy(engine):
    for _ in range(2):
        Base.metadata.create_all(engine)
    assert sqlalchemy.inspect(engine).get_foreign_keys("players")[0]["referred_table"] == "teams"
    with Session(engine) as session:
        session.add(Team(name="red", players=[Player(), Player()]))
        session.commit()
        session.add_all([Team(name="blue"), Team(name="red")])
        try:
            session.commit()
            raise AssertionError("the duplicate name was accepted")
        except ValueError as error:
            assert "UNIQUE constraint failed" in str(error), error
            session.rollback()
        assert [(team.name, len(team.players)) for team in session.scalars(select(Team))] == [("red", 2)]


def test_first_savepoint(engine):
    insert = text("INSERT INTO teams (name) VALUES ('undone')")
    try:
        with engine.begin() as connection, connection.begin_nested():
            connection.execute(insert)
        raise AssertionError("the savepoint was accepted, although the driver has closed its stream")
    except ValueError as error:
        assert "send BEGIN before it" in str(error), error
    with engine.connect() as connection:
        connection.exec_driver_sql("BEGIN")
        with connection.begin_nested():
            connection.execute(insert)
        connection.rollback()
        assert connection.execute(select(Team.name)).all() == [("red",)]


def write_ledger(engine):
    for number in range(5000):
        try:
            with engine.begin() as connection:
                for part in (1, 2):
                    row = {"number": number, "part": part}
                    connection.execute(text("INSERT INTO ledger VALUES ('python', :number, :part)"), row)
            print(number, flush=True)
        except ValueError as error:
            print(f"python: transaction {number} failed: {error}", file=sys.stderr)
        time.sleep(0.1)


test_libsql(os.environ["MEMBER_URL"])
test_rebuild(os.environ["MEMBER_URL"])
test_sqlalchemy(engine_of(os.environ["MEMBER_URL"]))
test_first_savepoint(engine_of(os.environ["MEMBER_URL"]))
write_ledger(engine_of(os.environ["BALANCER_URL"]))
