"""Finds the statements that wait for Towpath in the server's own views. A merely slow one does not count."""

import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from tests.harness.comparison import SqlClient, connect_sql
from tests.harness.engines import POSTGRES

MAX_WAIT_SECONDS = 5
SAMPLE_SECONDS = 0.25
# A longer gap between two samples means that the machine has stalled, and Towpath with it.
MAX_GAP_SECONDS = 1.0
# Only Towpath logs in to MySQL as this user. In PostgreSQL, it has an application name.
MYSQL_USER = "cdc"
MYSQL_OPTIONS = (
    "--performance-schema=ON --performance-schema-instrument=wait/lock/metadata/sql/mdl=ON"
    " --performance-schema-instrument=statement/%=ON"
    " --performance-schema-consumer-events-statements-current=ON"
)
# Each row has the waiting session, an ID of its statement, the statement, and the blocker.
POSTGRES_WAITS = """
    SELECT waiter.pid, waiter.query_start, waiter.query, format('%s %s (%s; %s): %s',
        blocker.backend_type, blocker.pid, waiter.wait_event, blocker.state, left(blocker.query, 100))
    FROM pg_stat_activity waiter, pg_stat_activity blocker
    WHERE waiter.datname = current_database() AND waiter.application_name !~ '^towpath'
        AND blocker.application_name ~ '^towpath' AND CASE
            WHEN waiter.wait_event_type = 'Lock' THEN blocker.pid = ANY (pg_blocking_pids(waiter.pid))
            WHEN waiter.wait_event = 'SyncRep' THEN blocker.pid IN (
                SELECT pid FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')) END"""
MYSQL_LOCKS = f"""
    performance_schema.metadata_locks held JOIN performance_schema.threads blocker
        ON blocker.thread_id = held.owner_thread_id AND blocker.processlist_user = '{MYSQL_USER}'
            AND held.lock_status = 'GRANTED'"""
MYSQL_WAITS = f"""
    SELECT waiter.processlist_id, running.event_id, running.sql_text, concat_ws(' ', 'session',
        blocker.processlist_id, 'with', held.lock_type, 'on', held.object_type, held.object_name)
    FROM {MYSQL_LOCKS}
    JOIN performance_schema.metadata_locks wanted ON wanted.object_type = held.object_type
        AND wanted.object_schema <=> held.object_schema AND wanted.object_name <=> held.object_name
    JOIN performance_schema.threads waiter ON waiter.thread_id = wanted.owner_thread_id
    JOIN performance_schema.events_statements_current running ON running.thread_id = waiter.thread_id
    WHERE wanted.lock_status = 'PENDING' AND waiter.processlist_db = database()
        AND waiter.processlist_user <> '{MYSQL_USER}'"""
POSTGRES_HOLDERS = """
    SELECT pid FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE relation = '{}'::regclass
        AND granted AND datname = current_database() AND application_name ~ '^towpath'"""
MYSQL_HOLDERS = f"SELECT 1 FROM {MYSQL_LOCKS} WHERE object_schema = database() AND object_name = '{{}}'"


def is_locked_by_towpath(client: SqlClient, table: str) -> bool:
    holders = POSTGRES_HOLDERS if client.engine == POSTGRES else MYSQL_HOLDERS
    return bool(client.query(holders.format(table)))


@contextmanager
def repeating(action: Callable[[], None], pause: float) -> Iterator[None]:
    """Repeats the action in a thread until the block ends."""
    stopping = threading.Event()

    def repeat() -> None:
        action()
        while not stopping.wait(pause):
            action()

    with ThreadPoolExecutor(1) as pool:
        thread = pool.submit(repeat)
        try:
            yield
        finally:
            stopping.set()
        thread.result()


class WaitMonitor:
    """Watches all sessions of one database, and cancels a statement that has waited too long."""

    def __init__(self, url: str, fail: Callable[[str], None]) -> None:
        self._url = url
        self._fail = fail
        self._seconds = defaultdict[object, float](float)
        # When the previous sample saw each waiting statement.
        self._seen: dict[object, float] = {}

    @property
    def longest(self) -> float:
        return max(self._seconds.values(), default=0)

    @contextmanager
    def watching(self) -> Iterator[None]:
        with (
            closing(connect_sql(self._url)) as client,
            repeating(lambda: self._sample(client), SAMPLE_SECONDS),
        ):
            yield

    def _sample(self, client: SqlClient) -> None:
        is_postgres = client.engine == POSTGRES
        waits = {row[:2]: row for row in client.query(POSTGRES_WAITS if is_postgres else MYSQL_WAITS)}
        now = time.monotonic()
        for key, (session, _, statement, blocker) in waits.items():
            before = self._seconds[key]
            self._seconds[key] += min(now - self._seen.get(key, now), MAX_GAP_SECONDS)
            if before <= MAX_WAIT_SECONDS < self._seconds[key]:
                self._fail(f"`{statement:.100}` waited over {MAX_WAIT_SECONDS} s for Towpath's {blocker}")
                client.execute(
                    f"SELECT pg_cancel_backend({session})" if is_postgres else f"KILL QUERY {session}"
                )
        self._seen = dict.fromkeys(waits, now)
