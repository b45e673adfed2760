"""Runs statements in a ClickHouse database, and reads its views with a plain `SELECT`."""

import json
import re
from collections import defaultdict
from typing import Any
from urllib.parse import urlsplit

from .engines import CLICKHOUSE, quote
from .json_http import HttpError, send
from .tables import ColumnInfo, Contents, Kind, ReadError, Row, TableName

KINDS = {
    **dict.fromkeys(("Date32", "DateTime64"), Kind.INSTANT),
    **dict.fromkeys(("String", "UUID"), Kind.TEXT),
    "Float32": Kind.FLOAT32,
    "Float64": Kind.FLOAT64,
}
HISTORY_SUFFIX = "__history"
COLUMNS = f"""SELECT table, name, type FROM system.columns
    WHERE database = currentDatabase() AND NOT endsWith(table, '{HISTORY_SUFFIX}')"""


class ClickHouseClient:
    engine = CLICKHOUSE

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        options = f"database={parts.path.strip('/')}&default_format=JSONCompact&wait_end_of_query=1"
        self._url = f"http://{parts.hostname}:{parts.port}/?{options}"
        self._login = {"X-ClickHouse-User": parts.username or "", "X-ClickHouse-Key": parts.password or ""}

    def close(self) -> None:
        pass

    def execute(self, statement: str) -> bytes:
        return send("POST", self._url, statement.encode(), self._login)

    def query(self, statement: str) -> list[tuple[Any, ...]]:
        return list(map(tuple, json.loads(self.execute(statement))["data"]))

    def read_copy(self, table: TableName) -> Contents | None:
        return self.read_all().get(table.name)

    def read_all(self) -> dict[str, Contents]:
        """Values are bytes, because a `String` need not be text."""
        tables: dict[str, dict[str, ColumnInfo]] = defaultdict(dict)
        try:
            for table, column, declaration in self.query(COLUMNS):
                name = re.split("[()]", declaration.removeprefix("Nullable("))[0]
                tables[table][column] = ColumnInfo(KINDS.get(name, Kind.NUMBER), declaration=declaration)
            return {table: Contents(self._rows(table, columns), columns) for table, columns in tables.items()}
        except HttpError as error:
            raise ReadError(str(error)) from error

    def _rows(self, table: str, columns: dict[str, ColumnInfo]) -> list[Row]:
        selected = ", ".join(f"hex(toString({quote(CLICKHOUSE, column)}))" for column in columns)
        return [
            dict(
                zip(columns, (None if value is None else bytes.fromhex(value) for value in row), strict=True)
            )
            for row in self.query(f"SELECT {selected} FROM {quote(CLICKHOUSE, table)}")
        ]

    def drop_database(self, name: str) -> None:
        """Also drops the databases in which its sinks store their tables."""
        owned = self.query(f"SELECT name FROM system.databases WHERE startsWith(name, '{name}_towpath_')")
        for (database,) in [(name,), *owned]:
            self.execute(f"DROP DATABASE {quote(CLICKHOUSE, database)} SYNC")
