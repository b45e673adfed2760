"""Generates a blog's writes. Each runs in SQLite first, so that it finds rows and violates no key."""

import sqlite3
from collections.abc import Container
from random import Random

from tests.harness.engines import POSTGRES

from ..cases import Change
from ..ordered.scans import LARGE_BYTES
from .schema import CONTENT, SQLITE, TESTED, Schema, in_dialect

ROWS = {"authors": 6, "articles": 12, "tags": 6, "article_tags": 24, "comments": 16}
PAUSES = (0, 0, 0, 0.02, 0.1, 0.3)
INSERT = "insert"
DELETE = "delete"
CHANGE_KEY = "change a key"
MOVE = "change a reference"
EDIT = "edit content"
RETEST = "update tested columns"
KINDS = (INSERT, INSERT, DELETE, CHANGE_KEY, MOVE, EDIT, RETEST, RETEST)


class Writes:
    def __init__(self, random: Random, schema: Schema, source: str, scale: int) -> None:
        self._random = random
        self._schema = schema
        self._source = source
        self._scale = scale
        self._database = sqlite3.connect(":memory:", isolation_level=None)
        self._database.create_function("repeat", 2, lambda text, _: text)
        self._database.executescript(";".join(["PRAGMA foreign_keys = ON", *schema.create(SQLITE)]))

    def close(self) -> None:
        self._database.close()

    def fill(self) -> list[str]:
        """Brings each table back to about its initial size."""
        statements = []
        for table in self._schema.keys:
            ((count,),) = self._database.execute(f"SELECT count(*) FROM {table}")
            statements += self._insert(table, ROWS[table] * self._scale - count)
        return statements

    def change(self, kept: Container[str] = ()) -> Change:
        """The rows of the `kept` tables are not deleted, and keep their keys."""
        random = self._random
        count = random.choice((1, 1, 1, 3, 8))
        statements: list[str] = []
        while len(statements) < count:
            kind = random.choice(KINDS)
            table = random.choice(list(self._schema.keys))
            if table not in kept or kind not in (DELETE, CHANGE_KEY):
                statements += self._write(kind, table)
        if count > 1:
            return Change("transaction", ["; ".join(["BEGIN", *statements, "COMMIT"])], random.choice(PAUSES))
        return Change(kind, statements, random.choice(PAUSES))

    def truncate(self) -> Change:
        tables = self._schema.with_descendants(self._random.choice(list(self._schema.keys)))
        for table in tables:
            self._database.execute(f"DELETE FROM {table}")
        if self._source == POSTGRES:
            statements = [f"TRUNCATE {', '.join(tables)}"]
        else:
            truncations = (f"TRUNCATE {table}" for table in tables)
            statements = ["SET foreign_key_checks = 0", *truncations, "SET foreign_key_checks = 1"]
        return Change("truncate", statements + (self.fill() if self._random.random() < 0.7 else []), 0)

    def _write(self, kind: str, table: str) -> list[str]:
        random = self._random
        ids = list(self._schema.id_columns(table))
        if kind == INSERT:
            return self._insert(table, random.randint(1, 3))
        # A reference selects all children of one parent.
        selectors = [random.choice(ids)] if random.random() < 0.3 else list(self._schema.keys[table])
        if not (row := self._choose_row(table, selectors)):
            return []
        condition = " AND ".join(f"{column} = {value}" for column, value in zip(selectors, row, strict=True))
        columns = {
            DELETE: [],
            CHANGE_KEY: [self._schema.keys[table][-1], *random.sample(list(TESTED), random.choice((0, 3)))],
            MOVE: [column for column in ids if column != "id" and random.random() < 0.6],
            EDIT: list(CONTENT)[: random.choice((1, 1, 2))],
            RETEST: random.sample(list(TESTED), random.choice((3, len(TESTED)))),
        }[kind]
        if kind != DELETE and not columns:
            return []
        assignments = ", ".join(f"{column} = {self._value(table, column)}" for column in columns)
        action = f"DELETE FROM {table}" if kind == DELETE else f"UPDATE {table} SET {assignments}"
        statement = f"{action} WHERE {condition}"
        return [in_dialect(self._source, statement)] if self._apply(statement) else []

    def _insert(self, table: str, attempts: int) -> list[str]:
        columns = self._schema.columns(table)
        start = f"INSERT INTO {table} ({', '.join(columns)}) VALUES "
        rows = (f"({', '.join(self._value(table, column) for column in columns)})" for _ in range(attempts))
        accepted = [row for row in rows if self._apply(start + row)]
        return [in_dialect(self._source, start + ", ".join(accepted))] if accepted else []

    def _apply(self, statement: str) -> bool:
        try:
            return self._database.execute(statement).rowcount > 0
        except sqlite3.IntegrityError:
            return False

    def _choose_row(self, table: str, columns: list[str]) -> tuple[str, ...]:
        literals = ", ".join(f"quote({column})" for column in columns)
        rows: list[tuple[str, ...]] = sorted(self._database.execute(f"SELECT {literals} FROM {table}"))
        return self._random.choice(rows or [()])

    def _value(self, table: str, column: str) -> str:
        random = self._random
        if column not in self._schema.keys[table] and random.random() < 0.1:
            return "NULL"
        if column in TESTED:
            values = TESTED[column][1]
            return values[0] if random.random() < 0.6 else random.choice(values)
        if column in CONTENT:
            text = f"'{random.randbytes(3).hex()} né'"
            is_large = column == "body" and random.random() < 0.3
            return f"repeat({text}, {LARGE_BYTES // 10})" if is_large else text
        owner = self._schema.id_columns(table)[column]
        if column != "id" and random.random() < 0.85 and (parent := self._choose_row(owner, ["id"])):
            return parent[0]
        # The range is small, so that keys are reused.
        return self._schema.id_literal(owner, random.randrange(2 * ROWS[owner] * self._scale))
