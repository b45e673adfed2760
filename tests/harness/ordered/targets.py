"""The targets of an ordered copy, and what their users do to them. Each call has a connection of its own."""

import re
from abc import ABC, abstractmethod
from collections import defaultdict
from contextlib import ExitStack, closing
from random import Random

from .. import marker
from ..backups import end_mysql_sessions
from ..clickhouse_client import HISTORY_SUFFIX, ClickHouseClient
from ..comparison import SqlClient, connect_sql
from ..engines import CLICKHOUSE, MYSQL, POSTGRES, SEARCH, family, quote
from ..json_http import HttpError, request
from ..postgres_client import APPLICATION
from ..search_client import SearchClient, simplified
from ..tables import Contents, ReadError, TableName
from .mysql_catalog import Definition, read_definitions

# Of the sink's own tables, columns and fields.
OWN_PREFIX = "_towpath"
DAMAGED_AMOUNT = "12345678901234567890.0123456788"
END_POSTGRES_SESSIONS = f"""
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE datname = current_database() AND application_name <> '{APPLICATION}'"""


class Target(ABC):
    def __init__(self, engine: str, url: str, sink: str) -> None:
        self.engine, self.url, self.sink = engine, url, sink
        # A table that leaves the filter, or that a replaced source lacks, is deliberately never dropped.
        self.released: set[str] = set()

    @abstractmethod
    def copy_name(self, schema: str | None, table: str) -> str:
        """Returns what `names` has for a source's table. None stands for the default schema."""

    @abstractmethod
    def names(self) -> list[str]: ...

    @abstractmethod
    def read(self) -> dict[str, Contents]: ...

    @abstractmethod
    def drop_table(self, random: Random) -> None: ...

    @abstractmethod
    def damage(self) -> None:
        """Changes the last digit of a marker, removes one, and adds one."""


class SqlTarget(Target):
    def connect(self) -> closing[SqlClient]:
        return closing(connect_sql(self.url))

    def execute(self, *statements: str) -> None:
        with self.connect() as client:
            client.execute(";".join(statements))

    @abstractmethod
    def _tables(self, client: SqlClient) -> dict[str, TableName]:
        """Returns the copied tables by their quoted names."""

    def names(self) -> list[str]:
        with self.connect() as client:
            return list(self._tables(client))

    def read(self) -> dict[str, Contents]:
        with self.connect() as client:
            return {name: client.read(table) for name, table in self._tables(client).items()}

    def drop_table(self, random: Random) -> None:
        self.execute(f"DROP TABLE {random.choice(self.names())}")

    def damage(self) -> None:
        self.execute(
            f"UPDATE {marker.NAME} SET amount = {DAMAGED_AMOUNT} WHERE id = 1",
            f"UPDATE {marker.NAME} SET id = 4 WHERE id = 2",
        )

    def create_views(self, cleanup: ExitStack) -> None:
        for number, name in enumerate(self.names()):
            self.execute(f"DROP VIEW IF EXISTS v{number}", f"CREATE VIEW v{number} AS SELECT * FROM {name}")
            cleanup.callback(self.execute, f"DROP VIEW IF EXISTS v{number}")

    def begin_read(self, cleanup: ExitStack) -> None:
        reads = (f"SELECT 1 FROM {name} LIMIT 1" for name in self.names())
        cleanup.enter_context(self.connect()).execute(";".join(["BEGIN", *reads]))

    def lock(self, names: list[str], cleanup: ExitStack) -> None:
        """Blocks writes to these tables."""
        if self.engine == POSTGRES:
            statement = f"BEGIN; LOCK {', '.join(names)} IN SHARE MODE"
        else:
            statement = f"LOCK TABLES {', '.join(f'{name} READ' for name in names)}"
        cleanup.enter_context(self.connect()).execute(statement)

    @abstractmethod
    def end_sessions(self) -> None: ...


class PostgresTarget(SqlTarget):
    def copy_name(self, schema: str | None, table: str) -> str:
        return f"{quote(POSTGRES, schema or 'public')}.{quote(POSTGRES, table)}"

    def _tables(self, client: SqlClient) -> dict[str, TableName]:
        tables = (each for each in client.tables() if not each.schema.startswith(OWN_PREFIX))
        return {self.copy_name(each.schema, each.name): each for each in tables}

    def end_sessions(self) -> None:
        self.execute(END_POSTGRES_SESSIONS)


class MysqlTarget(SqlTarget):
    def copy_name(self, schema: str | None, table: str) -> str:
        return quote(MYSQL, f"{schema}_{table}" if schema else table)

    def _tables(self, client: SqlClient) -> dict[str, TableName]:
        return {
            quote(MYSQL, each.name): each for each in client.tables() if not each.name.startswith(OWN_PREFIX)
        }

    def definitions(self) -> defaultdict[str, Definition]:
        with self.connect() as client:
            return read_definitions(client)

    def end_sessions(self) -> None:
        with self.connect() as client:
            end_mysql_sessions(client)


class SearchTarget(Target):
    """Reads through the aliases, as applications do."""

    @property
    def client(self) -> SearchClient:
        return SearchClient(self.url)

    def copy_name(self, schema: str | None, table: str) -> str:
        return simplified(f"{schema or ''}{table}")

    def _aliases(self) -> dict[str, str]:
        return {simplified(name): url for name, url in self.client.alias_urls().items()}

    def alias_url(self, table: str) -> str:
        return self._aliases()[simplified(table)]

    def names(self) -> list[str]:
        return sorted(self._aliases())

    def read(self) -> dict[str, Contents]:
        try:
            return {name: Contents(self.client.documents(url)) for name, url in self._aliases().items()}
        except HttpError as error:
            raise ReadError(str(error)) from error

    def drop_table(self, random: Random) -> None:
        self.client.delete(list(request("GET", f"{self.alias_url(random.choice(self.names()))}/_alias")))

    def damage(self) -> None:
        url = self.alias_url(marker.NAME)
        request("PUT", f"{url}/_doc/1", {"id": 1, "amount": DAMAGED_AMOUNT})
        request("DELETE", f"{url}/_doc/2")
        request("PUT", f"{url}/_doc/4", {"id": 4})


class ClickHouseTarget(Target):
    """Reads through the views, as applications do."""

    @property
    def client(self) -> ClickHouseClient:
        return ClickHouseClient(self.url)

    def connect(self) -> closing[ClickHouseClient]:
        return closing(self.client)

    def copy_name(self, schema: str | None, table: str) -> str:
        return f"{schema}_{table}" if schema else table

    def names(self) -> list[str]:
        return [name for (name,) in self.client.query("SHOW TABLES") if not name.endswith(HISTORY_SUFFIX)]

    def read(self) -> dict[str, Contents]:
        return self.client.read_all()

    def _storage(self, view: str) -> str:
        ((definition,),) = self.client.query(f"SHOW CREATE TABLE {quote(CLICKHOUSE, view)}")
        return str(re.findall(r"FROM (.*) AS \w+\s+FINAL", definition)[0])

    def drop_table(self, random: Random) -> None:
        view = random.choice(self.names())
        self.client.execute(f"DROP TABLE {random.choice((quote(CLICKHOUSE, view), self._storage(view)))}")

    def damage(self) -> None:
        """Among equal versions of a row, the last insert wins."""
        table = self._storage(marker.NAME)
        for key, change in ((1, f"'{DAMAGED_AMOUNT}' AS amount"), (2, "4 AS id"), (2, "1 AS _deleted")):
            row = f"SELECT * FROM {table} FINAL WHERE id = {key}"
            self.client.execute(f"INSERT INTO {table} SELECT * REPLACE ({change}) FROM ({row})")


def new_target(engine: str, url: str, sink: str) -> Target:
    if engine == CLICKHOUSE:
        return ClickHouseTarget(engine, url, sink)
    if family(engine) == SEARCH:
        return SearchTarget(engine, url, sink)
    return (PostgresTarget if engine == POSTGRES else MysqlTarget)(engine, url, sink)
