"""The observer of one database. It holds Towpath in a scan, and runs the application's statements."""

import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from enum import Enum

from tests.harness.comparison import SqlClient, connect_sql
from tests.harness.engines import POSTGRES
from tests.harness.pipeline import SINK, SOURCE, Pipeline
from tests.harness.tables import StatementError
from tests.harness.verification import DIFFERENT
from tests.harness.waiting import wait_until

from .record import Record
from .waits import WaitMonitor, is_locked_by_towpath, repeating
from .workload import REKEYED, SCANNED, Workload

DEADLINE = 120
TRAFFIC_PAUSE = 0.5
# These end a wait that the monitor cannot attribute.
POSTGRES_TIMEOUTS = "SET lock_timeout = '60s'"
MYSQL_TIMEOUTS = "SET lock_wait_timeout = 60, innodb_lock_wait_timeout = 60"
# At this rate, a scan keeps reading for minutes, like that of a large table.
SCANNED_ROWS_PER_SECOND = 10
RATE_LIMIT = "byte.rate.limit"


class Activity(Enum):
    LOAD = "load"
    VERIFICATION = "verification"
    STREAM = "stream"


def require(what: str, condition: Callable[[], object]) -> None:
    if not wait_until(condition, DEADLINE):
        raise TimeoutError(f"waited {DEADLINE} s for {what}")


class Observer:
    def __init__(self, url: str, pipeline: Pipeline, workload: Workload) -> None:
        self.pipeline = pipeline
        self.workload = workload
        self.record = Record()
        schema = "public" if workload.engine == POSTGRES else pipeline.name
        self.tables = [f"{schema}.{name}" for name in (REKEYED, SCANNED)]
        self._url = url
        self._monitor = WaitMonitor(url, self.fail)
        self._verification = ""

    def fail(self, message: str) -> None:
        if not any(each.endswith(message) for each in self.record.failures):
            self.record.failures.append(f"{time.strftime('%T', time.gmtime())} {message}")

    def count(self, overlap: str) -> None:
        self.record.overlaps[f"{'ordered' if self.workload.is_ordered else 'default'}, {overlap}"] += 1

    def _connect(self) -> closing[SqlClient]:
        client = connect_sql(self._url)
        client.execute(POSTGRES_TIMEOUTS if client.engine == POSTGRES else MYSQL_TIMEOUTS)
        return closing(client)

    def _execute(self, client: SqlClient, statements: Sequence[str]) -> None:
        for statement in statements:
            self.record.statements += 1
            try:
                client.execute(statement)
            except StatementError as error:
                self.fail(f"`{statement:.100}` failed: {error}")
                return

    def execute(self, statements: Sequence[str]) -> None:
        """Stops at the first statement that fails."""
        with self._connect() as client:
            self._execute(client, statements)

    @contextmanager
    def watching(self) -> Iterator[None]:
        try:
            with self._monitor.watching():
                yield
        finally:
            self.record.longest_wait = self._monitor.longest

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Reads and writes at least once, and until the block ends."""
        with (
            self.watching(),
            self._connect() as client,
            repeating(lambda: self._execute(client, self.workload.traffic()), TRAFFIC_PAUSE),
        ):
            yield

    def install_identity_trigger(self, superuser_url: str, *arguments: str) -> None:
        """Runs the script that `kcctl replicate` prints for these arguments. Older releases print none."""
        if self.workload.engine != POSTGRES:
            return
        options = ("--dry-run", "--source-config=publication.identity.trigger=true")
        result = self.pipeline.cluster.kcctl(
            "replicate", self.pipeline.name, *arguments, *options, stderr=subprocess.PIPE
        )
        if result.stdout.startswith("--"):
            with closing(connect_sql(superuser_url)) as client:
                client.execute(result.stdout)
            self.count("identity trigger installed")

    def slow_load_settings(self) -> dict[str, str]:
        """Small buffers keep the source from reading the whole table ahead of its rate limit."""
        row_bytes = self.workload.row_bytes
        if self.workload.is_ordered:
            buffers = dict.fromkeys(("copy.load.window.bytes", "copy.record.max.bytes"), str(20 * row_bytes))
        else:
            buffers = {"max.batch.size": "10"}
        return {RATE_LIMIT: str(2 * SCANNED_ROWS_PER_SECOND * row_bytes), **buffers}

    def start_slow_verification(self) -> None:
        body = {
            "sink": f"{self.pipeline.name}-{SINK}",
            "tables": self.tables,
            "rate_limit": SCANNED_ROWS_PER_SECOND,
        }
        number = self.pipeline.request("POST", SOURCE, "/verifications", body)["number"]
        self._verification = f"/verifications/{number}"

    def _is_verifying(self) -> bool:
        result = self.pipeline.request("GET", SOURCE, self._verification)["result"]
        return bool(result["state"] == "RUNNING" and result["counts"]["source_rows"])

    def is_locked(self) -> bool:
        with self._connect() as client:
            return is_locked_by_towpath(client, SCANNED)

    def is_in(self, activity: Activity) -> bool:
        if activity is Activity.STREAM:
            return all(unit.state == "RUNNING" for unit in self.pipeline.status())
        if activity is Activity.VERIFICATION and not self.workload.is_ordered:
            # It reads chunks, and holds no lock between them.
            return self._is_verifying()
        return self.is_locked()

    def end(self, activity: Activity) -> None:
        if activity is Activity.LOAD:
            self.pipeline.request("PATCH", SOURCE, "/config", dict.fromkeys(self.slow_load_settings()))
        elif activity is Activity.VERIFICATION:
            result = self.pipeline.request("POST", SOURCE, f"{self._verification}/cancel")["result"]
            if result["state"] == DIFFERENT:
                self.fail(f"the interrupted verification found differences: {result}")
