"""Reads pgbench's copy during a resync and an index build. No read may see a part of a transaction."""

import statistics
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psycopg

from tests.harness.checks import expect
from tests.harness.ordered.status import read_status

from . import faults, pgbench
from .copies import Copy, say

AGE_INTERVAL = 0.02
# A read scans the large tables, so it also pauses for as long as it has taken, to leave CPU time.
MIN_READ_PAUSE = 0.02
# The time limit of a phase, per 100,000 rows.
SECONDS_PER_SCALE = 120
STATUS_INTERVAL = 0.2
# Triggers are not copied, so the copy's column has the time of the source's last update.
STAMP_TELLERS = """
    ALTER TABLE pgbench_tellers ADD updated_at timestamptz;
    CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS
        $$ BEGIN NEW.updated_at = clock_timestamp(); RETURN NEW; END $$;
    CREATE TRIGGER stamp BEFORE UPDATE ON pgbench_tellers FOR EACH ROW EXECUTE FUNCTION stamp()"""
AGE = "SELECT extract(epoch FROM clock_timestamp() - max(updated_at))::float8 FROM pgbench_tellers"
INDEX = "accounts_by_branch"
VIEW = "CREATE VIEW balances AS SELECT aid, abalance FROM pgbench_accounts"


def read_sums(stopping: threading.Event, url: str) -> list[tuple[int | None, ...]]:
    reads: list[tuple[int | None, ...]] = []
    with psycopg.connect(url, autocommit=True) as connection:
        while True:
            started = time.monotonic()
            reads.extend(connection.execute(faults.ALL_SUMS))
            if stopping.wait(max(time.monotonic() - started, MIN_READ_PAUSE)):
                return reads


def read_ages(stopping: threading.Event, url: str) -> list[float]:
    """Samples the age of a small table's latest change. It includes the pause between transactions."""
    ages: list[float] = []
    with psycopg.connect(url, autocommit=True) as connection:
        while len(ages) < 2 or not stopping.wait(AGE_INTERVAL):
            ages.extend(age for (age,) in connection.execute(AGE))
    return ages


def measure(copy: Copy, name: str, start: Callable[[], object], is_done: Callable[[], bool]) -> None:
    stopping = threading.Event()
    with ThreadPoolExecutor(2) as pool:
        sums = pool.submit(read_sums, stopping, copy.target_url)
        ages = pool.submit(read_ages, stopping, copy.target_url)
        try:
            started = time.monotonic()
            start()
            while not is_done():
                is_overdue = time.monotonic() - started > SECONDS_PER_SCALE * copy.scale
                expect(f"whether the {name} is overdue", is_overdue, False)
                time.sleep(STATUS_INTERVAL)
            seconds = time.monotonic() - started
            faults.await_current(copy)
        finally:
            stopping.set()

    reads = sums.result()
    inconsistent = [each for each in reads if None in each or len(set(each)) > 1]
    p99 = statistics.quantiles(ages.result(), n=100, method="inclusive")[98]
    say(
        f"{name}: {seconds:.0f} s; {len(inconsistent)} of {len(reads)} reads saw a part of a transaction;"
        f" the small tables' age was {p99:.2f} s at p99, and at most {max(ages.result()):.2f} s"
    )
    expect("the first reads with unequal sums", inconsistent[:5], [])
    expect("whether the reads saw the copy advance", len(set(reads)) > 1, True)


def run(copy: Copy) -> None:
    with pgbench.workload(copy, copy.scale), psycopg.connect(copy.target_url, autocommit=True) as target:
        with psycopg.connect(copy.source_url, autocommit=True) as source:
            source.execute(STAMP_TELLERS)
        pgbench.await_transactions(copy, 1)
        copy.start()
        target.execute(VIEW)
        faults.await_current(copy)

        def has_index() -> bool:
            return bool(target.execute("SELECT FROM pg_indexes WHERE indexname = %s", [INDEX]).rowcount)

        create_index = f"CREATE INDEX CONCURRENTLY {INDEX} ON pgbench_accounts (bid, aid)"
        measure(copy, "resync", partial(faults.resync, copy), lambda: read_status(copy.pipeline).is_complete)
        measure(copy, "index build", partial(copy.source.execute, create_index), has_index)
        expect("the view's rows", target.execute("TABLE balances LIMIT 1").rowcount, 1)
        target.execute("DROP VIEW balances")
    copy.check_equal()
