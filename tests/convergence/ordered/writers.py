"""Overlapping transactions on a keyless table, so that snapshots open while some are in progress."""

import itertools
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from ..postgres_client import PostgresClient

SETUP = ("CREATE TABLE ledger (writer integer, amount integer)", "ALTER TABLE ledger REPLICA IDENTITY FULL")
# For how many seconds each writer keeps its transactions open.
DURATIONS = (0.05, 0.17)


@contextmanager
def concurrent_writes(url: str) -> Iterator[None]:
    stopping = threading.Event()

    def write(writer: int) -> None:
        oldest = f"ctid = (SELECT min(ctid) FROM ledger WHERE writer = {writer})"
        with closing(PostgresClient(url)) as client:
            for amount in itertools.cycle(range(5)):
                client.execute(
                    f"BEGIN; INSERT INTO ledger VALUES ({writer}, {amount}), ({writer}, {amount});"
                    f"DELETE FROM ledger WHERE {oldest};"
                    f"UPDATE ledger SET amount = amount + 1 WHERE {oldest};"
                    f"SELECT pg_sleep({DURATIONS[writer]}); COMMIT"
                )
                if stopping.is_set():
                    return

    with ThreadPoolExecutor(len(DURATIONS)) as pool:
        writers = [pool.submit(write, writer) for writer in range(len(DURATIONS))]
        try:
            yield
        finally:
            stopping.set()
        for writer in writers:
            writer.result()
