"""Copies and verifies pgbench's tables while it writes. Its history has no key."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from tests.harness.checks import eventually, eventually_equal, expect, run_program

from .copies import Copy, say

CLIENTS = 3
TRANSACTIONS_PER_SECOND = 50
SESSIONS = (
    "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'pgbench'"
)


def await_transactions(copy: Copy, count: int) -> None:
    def total() -> int:
        return int(copy.source.query("SELECT count(*) FROM pgbench_history")[0][0])

    goal = total() + count
    eventually(f"{count} more transactions", lambda: total() >= goal)


@contextmanager
def workload(copy: Copy, scale: int = 1) -> Iterator[None]:
    """Creates the tables, and runs pgbench until the block ends."""
    run_program("pgbench", "--initialize", "--quiet", f"--scale={scale}", copy.source_url)
    options = ("--no-vacuum", f"--client={CLIENTS}", f"--rate={TRANSACTIONS_PER_SECOND}", "--time=3600")
    with (copy.folder / "pgbench.log").open("wb") as log:
        process = subprocess.Popen(["pgbench", *options, copy.source_url], stdout=log, stderr=log)
    try:
        await_transactions(copy, TRANSACTIONS_PER_SECOND)
        yield
        expect(f"pgbench's clients (see {log.name})", len(copy.source.query(SESSIONS)), CLIENTS)
    finally:
        process.terminate()
        process.wait()
    eventually_equal("pgbench's sessions", lambda: copy.source.query(SESSIONS), [])


def run(copy: Copy) -> None:
    with workload(copy):
        copy.start()
        copy.verify()
        say("verified under writes")
        await_transactions(copy, 10 * TRANSACTIONS_PER_SECOND)
    copy.check_equal()
    copy.check_count("pgbench_history JOIN pgbench_accounts USING (aid) WHERE delta = abalance")
