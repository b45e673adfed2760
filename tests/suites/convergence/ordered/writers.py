"""Concurrent transactions, so that snapshots open while some are in progress."""

import itertools
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress

from tests.harness.comparison import connect_sql
from tests.harness.tables import StatementError

SETUP = ("CREATE TABLE ledger (writer integer, amount integer)", "ALTER TABLE ledger REPLICA IDENTITY FULL")
# For how many seconds each writer keeps its transactions open.
DURATIONS = (0.05, 0.17)


def write_ledger(url: str, stopping: threading.Event, writer: int) -> None:
    oldest = f"ctid = (SELECT min(ctid) FROM ledger WHERE writer = {writer})"
    with closing(connect_sql(url)) as client:
        for amount in itertools.cycle(range(5)):
            client.execute(
                f"BEGIN; INSERT INTO ledger VALUES ({writer}, {amount}), ({writer}, {amount});"
                f"DELETE FROM ledger WHERE {oldest};"
                f"UPDATE ledger SET amount = amount + 1 WHERE {oldest};"
                f"SELECT pg_sleep({DURATIONS[writer]}); COMMIT"
            )
            if stopping.is_set():
                return


def repeat(url: str, stopping: threading.Event, statements: Sequence[str]) -> None:
    with closing(connect_sql(url)) as client:
        for statement in itertools.cycle(statements):
            # The case's own steps can rename what a statement uses, or win a deadlock.
            with suppress(StatementError):
                client.execute(f"BEGIN; {statement}; DO sleep({DURATIONS[0]}); COMMIT")
            if stopping.wait(DURATIONS[0] / 2):
                return


@contextmanager
def concurrent_writes(url: str, statements: Sequence[str]) -> Iterator[None]:
    """Repeats the MySQL statements. Without any, it writes to PostgreSQL's keyless ledger."""
    stopping = threading.Event()
    with ThreadPoolExecutor(len(DURATIONS)) as pool:
        if statements:
            writers = [pool.submit(repeat, url, stopping, statements)]
        else:
            writers = [pool.submit(write_ledger, url, stopping, writer) for writer in range(len(DURATIONS))]
        try:
            yield
        finally:
            stopping.set()
        for writer in writers:
            writer.result()
