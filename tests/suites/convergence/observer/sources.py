"""Source servers of the observer's own, which it can restart and reconfigure."""

import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.harness.comparison import connect_sql
from tests.harness.engines import POSTGRES
from tests.harness.servers import Servers
from tests.harness.waiting import wait_until

from .application import require
from .waits import MYSQL_OPTIONS, MYSQL_USER

MAX_SHUTDOWN_SECONDS = 30
STANDBY = "SELECT pid FROM pg_stat_replication WHERE application_name = 'pg_receivewal'"
POSTGRES_SESSIONS = """
    SELECT pid, backend_type, datname FROM pg_stat_activity WHERE application_name ~ '^towpath'"""
MYSQL_SESSIONS = f"""
    SELECT processlist_id, processlist_command, processlist_db FROM performance_schema.threads
    WHERE processlist_user = '{MYSQL_USER}'"""


@dataclass(frozen=True)
class Shutdown:
    seconds: float
    failure: str | None = None


def is_running(process: int) -> bool:
    """Reads `/proc`, because portable builds of Python lack `os.pidfd_open`. A zombie has ended."""
    try:
        return "\nState:\tZ" not in Path(f"/proc/{process}/status").read_text()
    except OSError:
        return False


class Sources(Servers):
    def __init__(self, engines: Iterable[str], parent: Servers) -> None:
        self._folder = Path(parent.addresses["TOWPATH_SERVICES_DIR"], "private-observed")
        options = f"{os.environ.get('TOWPATH_MYSQL_OPTIONS', '')} {MYSQL_OPTIONS} --max-connections=1000"
        super().__init__(engines, str(self._folder), {"TOWPATH_MYSQL_OPTIONS": options})

    def towpath_url(self, engine: str, database: str, owner: str | None = None) -> str:
        return self.url(engine, database, owner if engine == POSTGRES else MYSQL_USER)

    def restart_timed(self, engine: str) -> Shutdown:
        """Sends the signal itself, because `tests/services stop` kills a server before the limit."""
        with closing(connect_sql(self.url(engine, ""))) as client:
            sessions = client.query(POSTGRES_SESSIONS if engine == POSTGRES else MYSQL_SESSIONS)
        process = int((self._folder / engine / "pid").read_text().split()[0])
        started = time.monotonic()
        os.kill(process, signal.SIGINT if engine == POSTGRES else signal.SIGTERM)
        has_ended = wait_until(lambda: not is_running(process), MAX_SHUTDOWN_SECONDS)
        seconds = time.monotonic() - started
        failure = None
        if not has_ended:
            # The server no longer answers, but each of PostgreSQL's sessions is a process.
            left = [each for each in sessions if engine != POSTGRES or Path(f"/proc/{each[0]}").exists()]
            failure = f"the shutdown took over {MAX_SHUTDOWN_SECONDS} s; Towpath's sessions: {left}"
        self.restart(engine)
        return Shutdown(seconds, failure)

    @contextmanager
    def wildcard_standby(self) -> Iterator[None]:
        """Starts a standby. Towpath has connected earlier, so PostgreSQL would prefer it under a wildcard."""

        def set_names(names: str) -> None:
            setting = f"ALTER SYSTEM SET synchronous_standby_names = '{names}'"
            self.execute(POSTGRES, "", setting, "SELECT pg_reload_conf()")

        program = Path(self.addresses["POSTGRES_CLIENTS"], "psql").resolve().with_name("pg_receivewal")
        with ExitStack() as cleanup:
            folder = cleanup.enter_context(tempfile.TemporaryDirectory(dir=self._folder))
            log = cleanup.enter_context((self._folder / "standby.log").open("ab"))
            command = [str(program), "--synchronous", "-D", folder, "-d", self.url(POSTGRES, "")]
            cleanup.callback(cleanup.enter_context(subprocess.Popen(command, stderr=log)).kill)
            with closing(connect_sql(self.url(POSTGRES, ""))) as client:
                require(f"the standby (see {log.name})", lambda: client.query(STANDBY))
            cleanup.callback(set_names, "")
            set_names("*")
            yield
