"""Starts the servers with tests/services, and creates and drops the databases of the cases."""

import os
import shlex
import subprocess
import threading
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from .comparison import connect_sql
from .engines import MARIADB, MYSQL, POSTGRES, SEARCH, family
from .search_client import SearchClient

SERVICES = Path(__file__).resolve().parent.parent / "services"
# Each case needs one replication slot and about six connections; the servers allow 100 and 300.
MAX_JOBS = 40


class Servers:
    """Servers that already run are reused. They are left running, for `tests/run` to stop."""

    def __init__(self, names: Iterable[str], folder: str | None = None) -> None:
        names = sorted(set(names))
        self._env = os.environ | ({"TOWPATH_SERVICES_DIR": folder} if folder else {})
        self._turns = {name: threading.Lock() for name in names}
        subprocess.run([SERVICES, "up", *names], env=self._env, check=True)
        exports = subprocess.run(
            [SERVICES, "env"], env=self._env, check=True, capture_output=True, text=True
        ).stdout
        self.addresses = dict(word.split("=", 1) for word in shlex.split(exports) if "=" in word)
        for engine in {MYSQL, MARIADB} & set(names):
            self.execute(engine, "", "SET GLOBAL max_connections = 1000")

    def restart(self, name: str) -> None:
        subprocess.run([SERVICES, "restart", name], env=self._env, check=True)

    @contextmanager
    def exclusive(self, engine: str) -> Iterator["Servers"]:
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

    @contextmanager
    def database(self, engine: str, name: str, options: str = "") -> Iterator[str]:
        """Yields the URL of a new database or index prefix, and drops it with its replication slots."""
        url = self.url(engine, name)
        if engine == POSTGRES:
            # Copying the files writes no WAL, which the source of every other case would have to read.
            self.execute(engine, "postgres", f"CREATE DATABASE {name} STRATEGY FILE_COPY {options}")
        elif family(engine) == MYSQL:
            self.execute(engine, "", f"CREATE DATABASE {name} {options}")
        try:
            yield url
        finally:
            if engine == POSTGRES:
                slots = f"pg_replication_slots WHERE database = '{name}'"
                disconnect = f"SELECT pg_terminate_backend(active_pid, 10000) FROM {slots}"
                self.execute(engine, "postgres", disconnect, f"DROP DATABASE {name} WITH (FORCE)")
            elif family(engine) == MYSQL:
                self.execute(engine, "", "SET lock_wait_timeout = 120", f"DROP DATABASE {name}")
            else:
                SearchClient(url).delete_indexes()
