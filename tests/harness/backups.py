"""Saves a target, and later puts it back into that state, including the sink's table of offsets."""

import subprocess
from contextlib import ExitStack, closing, suppress
from urllib.parse import quote as escape

from .comparison import SqlClient, connect_sql
from .engines import MYSQL, POSTGRES, SEARCH, family, quote
from .json_http import request
from .search_client import SearchClient
from .servers import Servers
from .tables import StatementError

# In a deadlock with the sink, the long timeout makes the sink the one that is rolled back.
DROP_SCHEMAS = rb"""
    SET client_min_messages = error;
    SET deadlock_timeout = '1min';
    SELECT format('DROP SCHEMA %I CASCADE', nspname) FROM pg_namespace
    WHERE nspname !~ '^pg_|^information_schema$' ORDER BY nspname \gexec
    CREATE SCHEMA public;
"""


class PostgresBackup:
    def __init__(self, servers: Servers, name: str) -> None:
        self._url = servers.url(POSTGRES, name)
        self._dump = subprocess.check_output(["pg_dump", self._url])

    def restore(self) -> None:
        """Replaces the tables in one transaction. The sink keeps its sessions."""
        command = ["psql", "-X", "--single-transaction", "-v", "ON_ERROR_STOP=1", "-f", "-", self._url]
        subprocess.check_output(command, input=DROP_SCHEMAS + self._dump)


class PostgresReplica:
    """A physical copy, in which the tables have the same OIDs."""

    def __init__(self, servers: Servers, name: str, cleanup: ExitStack, owner: str = "DEFAULT") -> None:
        self._servers, self._name = servers, name
        cleanup.callback(servers.execute, POSTGRES, "postgres", f"DROP DATABASE IF EXISTS {name}_old")
        self._while_offline(f"CREATE DATABASE {name}_old OWNER {owner} TEMPLATE {name} STRATEGY FILE_COPY")

    def restore(self) -> None:
        name = self._name
        renames = ((name, f"{name}_lost"), (f"{name}_old", name), (f"{name}_lost", f"{name}_old"))
        self._while_offline(";".join(f"ALTER DATABASE {old} RENAME TO {new}" for old, new in renames))

    def _while_offline(self, statement: str) -> None:
        self._servers.execute(
            POSTGRES,
            "postgres",
            f"ALTER DATABASE {self._name} ALLOW_CONNECTIONS false",
            f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{self._name}'",
            statement,
            f"ALTER DATABASE {self._name} ALLOW_CONNECTIONS true",
        )


class MysqlBackup:
    def __init__(self, servers: Servers, engine: str, name: str, cleanup: ExitStack) -> None:
        cleanup.enter_context(servers.database(engine, f"{name}_old"))
        self._name = name
        self._client = cleanup.enter_context(closing(connect_sql(servers.url(engine, name))))
        self._saved = self._tables()
        for table in self._saved:
            self._client.execute(f"CREATE TABLE {name}_old.{table} LIKE {table}")
        # The transaction's read locks make the tables consistent with each other.
        copies = [f"INSERT INTO {name}_old.{table} SELECT * FROM {table}" for table in self._saved]
        self._client.execute(";".join(["BEGIN", *copies, "COMMIT"]))

    def _tables(self) -> list[str]:
        return [quote(MYSQL, table.name) for table in self._client.tables()]

    def restore(self) -> None:
        renames = [f"{table} TO {self._name}_old.lost_{index}" for index, table in enumerate(self._tables())]
        renames += [f"{self._name}_old.{table} TO {table}" for table in self._saved]
        self._client.execute(f"RENAME TABLE {', '.join(renames)}")


class MysqlReplica(MysqlBackup):
    def restore(self) -> None:
        super().restore()
        end_mysql_sessions(self._client)


def end_mysql_sessions(client: SqlClient) -> None:
    """Ends the other sessions in the client's database."""
    own, database = client.query("SELECT connection_id(), database()")[0]
    for session, _, _, used, *_ in client.query("SHOW PROCESSLIST"):
        if used != database or session == own:
            continue
        # The session may have ended since it was listed.
        with suppress(StatementError):
            client.execute(f"KILL {session}")


class SearchBackup:
    """Clones the indexes, which keeps the versions of their documents."""

    def __init__(self, servers: Servers, engine: str, name: str, cleanup: ExitStack) -> None:
        cleanup.enter_context(servers.database(engine, f"old_{name}"))
        self._client = SearchClient(servers.url(engine, name))
        self._saved = [escape(index, safe="") for index in self._client.indexes()]
        for index in self._saved:
            url = f"{self._client.address}/{index}"
            request("PUT", f"{url}/_settings", {"index.blocks.write": True})
            request("POST", f"{url}/_clone/old_{index}")
            request("PUT", f"{url}/_settings", {"index.blocks.write": None})

    def restore(self) -> None:
        self._client.delete_indexes()
        for index in self._saved:
            settings = {"settings": {"index.blocks.write": None}}
            request("POST", f"{self._client.address}/old_{index}/_clone/{index}", settings)


Backup = PostgresBackup | PostgresReplica | MysqlBackup | SearchBackup


def back_up(servers: Servers, engine: str, name: str, cleanup: ExitStack) -> Backup:
    if engine == POSTGRES:
        return PostgresBackup(servers, name)
    return (SearchBackup if family(engine) == SEARCH else MysqlBackup)(servers, engine, name, cleanup)


def detach_replica(servers: Servers, engine: str, name: str, cleanup: ExitStack) -> Backup:
    """Imitates a replica that stops replaying now. Restoring it also ends the target's sessions."""
    if engine == POSTGRES:
        return PostgresReplica(servers, name, cleanup)
    return MysqlReplica(servers, engine, name, cleanup)
