"""Starts the servers with tests/services, and creates and drops the databases of the cases."""

import os
import shlex
import subprocess
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from functools import cached_property
from pathlib import Path
from urllib.parse import urlsplit

from .clickhouse_client import ClickHouseClient
from .comparison import connect_sql
from .engines import CLICKHOUSE, MARIADB, MYSQL, POSTGRES, SEARCH, family
from .json_http import request
from .search_client import SearchClient
from .waiting import wait_until

SERVICES = Path(__file__).resolve().parent.parent / "services"
# Each case needs one replication slot and about six connections; the servers allow 100 and 300.
MAX_JOBS = 40


class Servers:
    """Servers that already run are reused. They are left running, for `tests/run` to stop."""

    def __init__(
        self, names: Iterable[str], folder: str | None = None, variables: Mapping[str, str] | None = None
    ) -> None:
        names = sorted(set(names))
        self.names = names
        self._env = os.environ | (variables or {}) | ({"TOWPATH_SERVICES_DIR": folder} if folder else {})
        self._turns = {name: threading.Lock() for name in names}
        subprocess.run([SERVICES, "up", *names], env=self._env, check=True)
        exports = subprocess.run(
            [SERVICES, "env"], env=self._env, check=True, capture_output=True, text=True
        ).stdout
        self.addresses = dict(word.split("=", 1) for word in shlex.split(exports) if "=" in word)
        # pg_dump refuses a server that is newer than itself.
        os.environ["PATH"] = self.addresses.pop("PATH", os.environ["PATH"])
        for engine in {MYSQL, MARIADB} & set(names):
            self.execute(engine, "", "SET GLOBAL max_connections = 1000")

    def restart(self, name: str) -> None:
        subprocess.run([SERVICES, "restart", name], env=self._env, check=True)

    @contextmanager
    def stopped(self, *names: str) -> Iterator[None]:
        subprocess.run([SERVICES, "stop", *names], env=self._env, check=True)
        try:
            yield
        finally:
            subprocess.run([SERVICES, "up", *names], env=self._env, check=True)

    @contextmanager
    def exclusive(self, engine: str) -> Iterator[Servers]:
        """Yields a second server of this engine, to one caller at a time."""
        with self._turns[engine]:
            yield Servers([engine], f"{self.addresses['TOWPATH_SERVICES_DIR']}/private-exclusive-{engine}")

    def url(self, engine: str, name: str, user: str | None = None) -> str:
        """Returns the URL of a database, or of the indexes with this prefix."""
        prefix = engine.upper()
        if family(engine) == SEARCH:
            return f"{engine}://{urlsplit(self.addresses[f'{prefix}_URL']).netloc}/{name}"
        scheme, administrator = ("postgresql", "postgres") if engine == POSTGRES else (engine, "app")
        host, port, password = (self.addresses[f"{prefix}_{part}"] for part in ("HOST", "PORT", "PASSWORD"))
        return f"{scheme}://{user or administrator}:{password}@{host}:{port}/{name}"

    def execute(self, engine: str, database: str, *statements: str) -> None:
        with closing(connect_sql(self.url(engine, database))) as client:
            for statement in statements:
                client.execute(statement)

    def version(self, engine: str) -> str:
        """Returns the version that a database or search server reports."""
        if family(engine) == SEARCH:
            address = SearchClient(self.url(engine, "")).address
            (node,) = request("GET", f"{address}/_nodes")["nodes"].values()
            return str(node["version"])
        with closing(connect_sql(self.url(engine, ""))) as client:
            return str(
                client.query("SHOW server_version" if engine == POSTGRES else "SELECT version()")[0][0]
            )

    @cached_property
    def _postgres_major(self) -> int:
        return int(self.version(POSTGRES).split(".")[0])

    def _drop_postgres(self, name: str) -> None:
        slots = f"pg_replication_slots WHERE database = '{name}' AND active"
        with closing(connect_sql(self.url(POSTGRES, "postgres"))) as client:
            wait_until(lambda: not client.query(f"SELECT pg_terminate_backend(active_pid) FROM {slots}"), 10)
            client.execute(f"DROP DATABASE {name} WITH (FORCE)")

    @contextmanager
    def database(self, engine: str, name: str, options: str = "") -> Iterator[str]:
        """Yields the URL of a new database or index prefix, and drops it with its replication slots."""
        url = self.url(engine, name)
        if engine == POSTGRES:
            # Copying the files writes no WAL, which the source of every other case would have to read.
            strategy = "STRATEGY FILE_COPY" if self._postgres_major >= 15 else ""
            self.execute(engine, "postgres", f"CREATE DATABASE {name} {strategy} {options}")
        elif family(engine) == MYSQL:
            self.execute(engine, "", f"CREATE DATABASE {name} {options}")
        elif engine == CLICKHOUSE:
            ClickHouseClient(self.url(engine, "system")).execute(f"CREATE DATABASE {name}")
        try:
            yield url
        finally:
            if engine == POSTGRES:
                self._drop_postgres(name)
            elif family(engine) == MYSQL:
                self.execute(engine, "", "SET lock_wait_timeout = 120", f"DROP DATABASE {name}")
            elif engine == CLICKHOUSE:
                ClickHouseClient(self.url(engine, "system")).drop_database(name)
            else:
                SearchClient(url).delete_indexes()
