"""Runs statements in a PostgreSQL database and reads its tables, as the server's own text."""

from typing import Any

import psycopg

from .engines import POSTGRES, quote
from .meanings import float32
from .tables import ColumnInfo, Contents, Kind, ReadError, Row, StatementError, TableName

# Tells the test's sessions from those of the connectors.
APPLICATION = "convergence"
SESSION = "-c TimeZone=UTC -c DateStyle=ISO -c IntervalStyle=postgres -c lc_monetary=C -c lock_timeout=5s"
KINDS = {
    **dict.fromkeys(("bool", "int2", "int4", "int8", "oid", "numeric", "money"), Kind.NUMBER),
    **dict.fromkeys(("date", "timestamp", "timestamptz"), Kind.INSTANT),
    **dict.fromkeys(("json", "jsonb"), Kind.JSON),
    "float4": Kind.FLOAT32,
    "float8": Kind.FLOAT64,
    "bpchar": Kind.PADDED_TEXT,
    "bytea": Kind.BYTES,
    "bit": Kind.BITS,
    "hstore": Kind.HSTORE,
    "time": Kind.TIME,
    "interval": Kind.INTERVAL,
}
TABLES = """
    SELECT nspname, relname FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND nspname !~ '^pg_|^information_schema$'
    ORDER BY 1, 2"""
IS_PLAIN = "SELECT relkind = 'r' FROM pg_class WHERE oid = %s::regclass"
# `base` resolves a domain, and `element` an array.
COLUMNS = """
    SELECT attname, coalesce(element.typname, base.typname), element.oid IS NOT NULL,
        CASE WHEN own.typnamespace = 'pg_catalog'::regnamespace THEN format_type(atttypid, atttypmod) END,
        EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND indisprimary AND attnum = ANY (indkey))
    FROM pg_attribute
    JOIN pg_type own ON own.oid = atttypid
    JOIN pg_type base ON base.oid = coalesce(nullif(own.typbasetype, 0), own.oid)
    LEFT JOIN pg_type item ON item.oid = base.typelem AND base.typcategory = 'A'
    LEFT JOIN pg_type element ON element.oid = coalesce(nullif(item.typbasetype, 0), item.oid)
    WHERE attrelid = %s::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum"""


class PostgresClient:
    engine = POSTGRES

    def __init__(self, url: str) -> None:
        self._connection = psycopg.connect(
            url, autocommit=True, options=SESSION, client_encoding="utf8", application_name=APPLICATION
        )

    def close(self) -> None:
        self._connection.close()

    def query(self, statement: str) -> list[tuple[Any, ...]]:
        return self._connection.execute(statement.encode(), prepare=False).fetchall()

    def execute(self, statements: str) -> None:
        try:
            self._connection.execute(statements.encode(), prepare=False)
        except psycopg.Error as error:
            self._connection.rollback()
            is_lock_conflict = error.sqlstate in ("55P03", "40P01")
            raise StatementError(str(error), is_lock_conflict) from error

    def tables(self) -> list[TableName]:
        return [TableName(*row) for row in self._connection.execute(TABLES)]

    def read_copy(self, table: TableName) -> Contents | None:
        namesakes = [each for each in self.tables() if each.name == table.name]
        return self.read(table if table in namesakes else namesakes[0]) if namesakes else None

    def read(self, table: TableName) -> Contents:
        name = f"{quote(POSTGRES, table.schema)}.{quote(POSTGRES, table.name)}"
        try:
            described = self._connection.execute(COLUMNS, [name]).fetchall()
            selected = ", ".join(quote(POSTGRES, row[0]) for row in described)
            # A table's rows include those of its partitions, but not those of inheriting tables.
            is_plain = self._connection.execute(IS_PLAIN, [name]).fetchall()[0][0]
            result = self._connection.execute(
                f"SELECT {selected} FROM {'ONLY ' * is_plain}{name}".encode(), prepare=False
            ).pgresult
        except psycopg.Error as error:
            raise ReadError(f"cannot read {name}: {error}") from error
        assert result
        columns = {
            column: ColumnInfo(KINDS.get(type_name, Kind.TEXT), is_array, declaration)
            for column, type_name, is_array, declaration, _ in described
        }
        rows: list[Row] = [
            {
                column: decode(info, result.get_value(row, index))
                for index, (column, info) in enumerate(columns.items())
            }
            for row in range(result.ntuples)
        ]
        return Contents(rows, columns, key=[row[0] for row in described if row[4]])


def decode(column: ColumnInfo, value: bytes | None) -> object:
    if value is None:
        return None
    text = bytes(value).decode()
    if column.kind is Kind.BYTES and not column.is_array:
        return bytes.fromhex(text[2:])
    # The exact value of a `real`, whose shortest text would also match a double that it cannot hold.
    return str(float32(text)) if column.kind is Kind.FLOAT32 and not column.is_array else text
