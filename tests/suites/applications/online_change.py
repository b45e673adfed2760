"""Runs pt-online-schema-change under sysbench. No read of any target may miss a row.

A transaction of sysbench inserts again the row that it deletes, so the source always has the same keys.
"""

import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.parse import urlsplit

from tests.harness.checks import eventually, expect, run_program
from tests.harness.json_http import request
from tests.harness.ordered.targets import SearchTarget, SqlTarget, Target
from tests.harness.servers import SERVICES

from .copies import Copy, say
from .faults import await_current

TABLE = "sbtest1"
ROWS = 20_000
TRANSACTIONS_PER_SECOND = 20
READ_PAUSE = 0.05
# After each change, a reader must see this many new states, so a stalled copy cannot pass.
STATES_AFTER_CHANGE = 5
CHANGES = (
    "ADD INDEX by_pad (pad)",
    "ADD COLUMN note varchar(20) NOT NULL DEFAULT 'none'",
    "MODIFY k decimal(12,1) NOT NULL DEFAULT 0, DROP COLUMN note",
)


def read_totals(target: Target) -> Iterator[tuple[int, object]]:
    """Yields the number of rows, and a sum that identifies their state. A failed read fails the test."""
    if isinstance(target, SqlTarget):
        with target.connect() as client:
            while True:
                ((count, total),) = client.query(f"SELECT count(*), sum(k) FROM {TABLE}")
                yield int(count), total
    assert isinstance(target, SearchTarget)
    url = f"{target.alias_url(TABLE)}/_search"
    while True:
        found = request(
            "POST", url, {"size": 0, "track_total_hits": True, "aggs": {"k": {"sum": {"field": "k"}}}}
        )
        yield int(found["hits"]["total"]["value"]), found["aggregations"]["k"]["value"]


class Reader:
    def __init__(self, target: Target, pool: ThreadPoolExecutor, stopping: threading.Event) -> None:
        self._target, self._stopping = target, stopping
        self._counts, self._states = Counter[int](), set[object]()
        self._task = pool.submit(self._read)

    def _read(self) -> None:
        for count, state in read_totals(self._target):
            self._counts[count] += 1
            self._states.add(state)
            if self._stopping.wait(READ_PAUSE):
                return

    def await_progress(self) -> None:
        goal = len(self._states) + STATES_AFTER_CHANGE
        eventually(
            f"{self._target.engine} to advance", lambda: self._task.done() or len(self._states) >= goal
        )

    def check(self) -> None:
        self._task.result()
        engine, reads = self._target.engine, self._counts.total()
        expect(f"the row counts in {engine}, and their reads", dict(self._counts), {ROWS: reads})
        say(f"{engine}: each of {reads} reads saw all {ROWS} rows, in {len(self._states)} states")


@contextmanager
def workload(copy: Copy) -> Iterator[None]:
    """Creates the table, and runs sysbench until the block ends."""
    url = urlsplit(copy.source_url)
    sysbench = (
        *("sysbench-tool", "sysbench", "oltp_write_only", f"--table-size={ROWS}", "--rand-type=uniform"),
        *(f"--mysql-host={url.hostname}", f"--mysql-port={url.port}", f"--mysql-db={url.path[1:]}"),
        *(f"--mysql-user={url.username}", f"--mysql-password={url.password}", "--db-ps-mode=disable"),
    )
    run_program(SERVICES, *sysbench, "prepare")
    options = ("--threads=2", f"--rate={TRANSACTIONS_PER_SECOND}", "--time=3600", "run")
    with (copy.folder / "sysbench.log").open("wb") as log:
        process = subprocess.Popen([SERVICES, *sysbench, *options], stdout=log, stderr=log)
    try:
        yield
        expect(f"sysbench's exit code (see {log.name})", process.poll(), None)
    finally:
        process.terminate()
        process.wait()
    # The lock waits for sysbench's last transactions.
    copy.source.execute(f"LOCK TABLES {TABLE} READ; UNLOCK TABLES")


def change_online(copy: Copy, change: str) -> None:
    url = urlsplit(copy.source_url)
    table = f"h={url.hostname},P={url.port},u={url.username},p={url.password},D={url.path[1:]},t={TABLE}"
    options = ("--no-version-check", "--recursion-method=none", f"--alter={change}", "--execute")
    run_program(SERVICES, "sysbench-tool", "pt-online-schema-change", *options, table)
    started = time.monotonic()
    await_current(copy)
    say(f"{change}: the copies were complete {time.monotonic() - started:.0f} s after the cut-over")


def run(copy: Copy) -> None:
    stopping = threading.Event()
    with workload(copy), ThreadPoolExecutor(len(copy.targets)) as pool:
        copy.start()
        readers = [Reader(target, pool, stopping) for target in copy.targets]
        try:
            for change in CHANGES:
                change_online(copy, change)
                for reader in readers:
                    reader.await_progress()
        finally:
            stopping.set()
        for reader in readers:
            reader.check()
        copy.verify()
        say("verified under writes")
    copy.check_equal()
