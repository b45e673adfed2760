"""Compares the tables of a source database with their copies. It needs nothing of Towpath."""

from collections import defaultdict
from collections.abc import Container, Hashable
from contextlib import closing
from dataclasses import dataclass

from .clickhouse_client import ClickHouseClient
from .meanings import json_tree, meaning
from .mysql_client import MysqlClient
from .postgres_client import PostgresClient
from .search_client import SearchClient
from .tables import ColumnInfo, Contents, DocumentValue, ReadError, Row, TableName

SqlClient = PostgresClient | MysqlClient
Client = SqlClient | SearchClient | ClickHouseClient
# Pairs of table and column names.
ColumnNames = Container[tuple[str, str]]


@dataclass(frozen=True)
class Difference:
    table: str
    description: str

    def __str__(self) -> str:
        return f'table "{self.table}": {self.description}'


def connect_sql(url: str) -> SqlClient:
    return PostgresClient(url) if url.startswith("postgresql:") else MysqlClient(url)


def connect(url: str) -> Client:
    """Takes the URLs of `kcctl replicate`."""
    if url.startswith("clickhouse:"):
        return ClickHouseClient(url)
    return SearchClient(url) if url.startswith(("elasticsearch:", "opensearch:")) else connect_sql(url)


def compare(source_url: str, target_url: str, same_type: ColumnNames = ()) -> list[Difference]:
    """Compares all tables of the source. The columns in `same_type` must also have the same declared type."""
    with closing(connect_sql(source_url)) as source, closing(connect(target_url)) as target:
        return compare_tables(read_all(source), target, same_type)


def read_all(source: SqlClient) -> dict[TableName, Contents]:
    return {table: source.read(table) for table in source.tables()}


def compare_tables(
    originals: dict[TableName, Contents], target: Client, same_type: ColumnNames = ()
) -> list[Difference]:
    differences = []
    for table, original in originals.items():
        try:
            copy = target.read_copy(table)
        except ReadError as error:
            found = [str(error)]
        else:
            found = compare_contents(table.name, original, copy, same_type)
        differences += [Difference(table.name, description) for description in found]
    return differences


def compare_contents(
    table: str, original: Contents, copy: Contents | None, same_type: ColumnNames
) -> list[str]:
    """Only the source's columns count, because dropped ones may stay. An empty table needs no copy."""
    assert original.columns
    if copy is None:
        return (
            [f"the copy does not exist, but the source has {len(original.rows)} rows"]
            if original.rows
            else []
        )
    found = []
    if copy.columns is not None and original.rows:
        for name, column in original.columns.items():
            if name not in copy.columns:
                found.append(f'the copy has no column "{name}"')
            elif (table, name) in same_type and column.declaration not in (
                None,
                copy.columns[name].declaration,
            ):
                found.append(f'column "{name}" is {column.declaration}, but {copy.columns[name].declaration}')
    return found + compare_rows(
        original.columns, original.key or list(original.columns), original.rows, copy.rows
    )


def compare_rows(
    columns: dict[str, ColumnInfo], key: list[str], originals: list[Row], copies: list[Row]
) -> list[str]:
    def identity(row: Row) -> Hashable:
        return tuple(meaning(columns[name], row.get(name)) for name in key)

    def label(row: Row) -> str:
        return ", ".join(f"{name}={shown(row.get(name))}" for name in key)

    unmatched: dict[Hashable, list[Row]] = defaultdict(list)
    for row in copies:
        unmatched[identity(row)].append(row)
    found = []
    for row in originals:
        if not (matches := unmatched[identity(row)]):
            found.append(f"row {label(row)} is missing")
            continue
        copy = matches.pop()
        changed = [
            f'"{name}" ({column.declaration}) is {shown(row[name])}, but {shown(copy.get(name))}'
            for name, column in columns.items()
            if not is_equal(column, row[name], copy.get(name))
        ]
        if changed:
            found.append(f"row {label(row)}: {'; '.join(changed)} in the copy")
    return found + [f"row {label(row)} is only in the copy" for rows in unmatched.values() for row in rows]


def is_equal(column: ColumnInfo, original: object, copy: object) -> bool:
    if original == copy:
        return True
    expected = meaning(column, original)
    if expected == meaning(column, copy):
        return True
    # A document cannot tell JSON's null from NULL, nor a JSON string from JSON text.
    return isinstance(copy, DocumentValue) and expected == json_tree(copy.value)


def shown(value: object) -> str:
    text = repr(value.value if isinstance(value, DocumentValue) else value)
    return text if len(text) <= 100 else f"{text[:80]}... ({len(text)} characters)"
