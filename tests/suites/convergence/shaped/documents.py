"""Computes each table's documents with one SQL query, and compares a copy with them, without Towpath."""

from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Any

from tests.harness import marker
from tests.harness.comparison import SqlClient, compare_rows
from tests.harness.engines import POSTGRES
from tests.harness.meanings import parse_json
from tests.harness.ordered.comparison import compare_definitions
from tests.harness.ordered.targets import OWN_PREFIX, SearchTarget, Target
from tests.harness.tables import ColumnInfo, DocumentValue, Kind, ReadError, Row

from ..ordered.originals import SHOWN_DIFFERENCES
from .rules import Embedding, Rules, Test
from .schema import Schema, in_dialect

Document = dict[str, Any]
NUMBERS = ("integer", "bigint", "boolean")
SHOWN_CHARACTERS = 600


class Documents:
    """Reads the source when it is first needed, so the source must not change while this is in use."""

    def __init__(self, source: SqlClient, schema: Schema, rules: Rules, searchable: set[str]) -> None:
        self._source = source
        self._schema = schema
        self._rules = rules
        self._searchable = searchable
        self._is_postgres = source.engine == POSTGRES

    def compare(self, target: Target) -> list[str]:
        try:
            copies = target.read()
        except ReadError as error:
            return [f"{target.engine}: {error}"]
        is_search = isinstance(target, SearchTarget)
        keys = {
            table: key
            for table, key in self._schema.keys.items()
            if table in self._searchable or not is_search
        }
        names = {table: target.copy_name(None, table) for table in (*keys, marker.NAME)}
        found = compare_definitions("table", *(dict.fromkeys(t, "present") for t in (names.values(), copies)))
        for table, key in () if found else keys.items():
            rows = copies[names[table]].rows
            if is_search:
                differences = compare_documents(key, self._tables[table], rows)
            else:
                columns = {
                    column: ColumnInfo(Kind.NUMBER if kind in NUMBERS else Kind.TEXT, declaration=kind)
                    for column, kind in self._schema.columns(table).items()
                }
                differences = compare_rows(columns, list(key), self._tables[table], rows)
            found += [f"table {table}: {each}" for each in differences[:SHOWN_DIFFERENCES]]
        return [f"{target.engine}: {each}" for each in found]

    @cached_property
    def _tables(self) -> dict[str, list[Document]]:
        self._source.execute("SET jit = off" if self._is_postgres else f"SET group_concat_max_len = {2**24}")
        return {table: self._read(table) for table in self._schema.keys}

    def _read(self, table: str) -> list[Document]:
        fields = {each.field: self._subquery(each) for each in self._rules.embeddings if each.root == table}
        selected = ", ".join([self._object("t0", self._schema.columns(table)), *fields.values()])
        rows = self._source.query(f"SELECT {selected} FROM {self._rows(table, 't0')}")
        parsed = ([parse_json(text or "null") for text in row] for row in rows)
        return [own | dict(zip(fields, embedded, strict=True)) for own, *embedded in parsed]

    def _object(self, alias: str, columns: Iterable[str]) -> str:
        pairs = ", ".join(f"'{column}', {alias}.{column}" for column in columns)
        return f"json_build_object({pairs})::text" if self._is_postgres else f"json_object({pairs})"

    def _rows(self, table: str, alias: str) -> str:
        tests = ["true"]
        for test in self._rules.conditions.get(table, ()):
            tests.append(f"({' OR '.join(self._test(each, alias) for each in test.alternatives())})")
        return f"{table} {alias} WHERE {' AND '.join(tests)}"

    def _test(self, test: Test, alias: str) -> str:
        return f"{alias}.{test.column} {in_dialect(self._source.engine, test.comparison)}"

    def _subquery(self, embedding: Embedding) -> str:
        """An array has each row of the last table once, however many paths lead to it."""
        alias = "t0"
        rows = ""
        for number, join in enumerate(embedding.joins, 1):
            outer = alias
            alias = f"t{number}"
            pairs = [(join.left, join.right), *((column, column) for column in join.shared)]
            link = " AND ".join(
                [
                    *(f"{outer}.{left} = {alias}.{right}" for left, right in pairs),
                    *(f"{outer}.{column} = {value}" for column, value in join.outer_constants),
                    *(f"{alias}.{column} = {value}" for column, value in join.constants),
                ]
            )
            link = f"EXISTS (SELECT 1 FROM {rows} AND {link})" if rows else link
            rows = f"{self._rows(join.table, alias)} AND {link}"
        item = self._object(alias, embedding.columns)
        if all(self._schema.keys[join.table] == (join.right,) for join in embedding.joins):
            return f"(SELECT {item} FROM {rows})"
        order = ", ".join(f"{alias}.{column}" for column in self._schema.keys[embedding.joins[-1].table])
        start = f"string_agg({item}, ','" if self._is_postgres else f"group_concat({item}"
        return f"(SELECT concat('[', coalesce({start} ORDER BY {order}), ''), ']') FROM {rows})"


def normalize(value: object) -> Any:  # noqa: ANN401
    """A document may omit a null."""
    if isinstance(value, DocumentValue):
        return normalize(value.value)
    if isinstance(value, dict):
        return {name: kept for name, each in value.items() if (kept := normalize(each)) is not None}
    return list(map(normalize, value)) if isinstance(value, list) else value


def compare_documents(key: Sequence[str], expected: list[Document], copies: list[Row]) -> list[str]:
    def label(document: Document) -> str:
        return ", ".join(f"{column}={document.get(column)}" for column in key)

    unmatched = {label(document): document for document in normalize(expected)}
    found = []
    for copy in normalize(copies):
        if (original := unmatched.pop(label(copy), None)) is None:
            found.append(f"document {label(copy)} is only in the copy")
            continue
        found += [
            f'document {label(copy)}: "{field}" is {original.get(field)!r:.{SHOWN_CHARACTERS}},'
            f" but {copy.get(field)!r:.{SHOWN_CHARACTERS}} in the copy"
            for field in original | copy
            if field != OWN_PREFIX and original.get(field) != copy.get(field)
        ]
    return found + [f"document {each} is missing" for each in unmatched]
