"""Reads a filtered copy through locks and restarts. No read may see a part of a transaction.

Three groups of tables share no transaction: pgbench's, `articles` with `front_page`, and `heartbeat`.
"""

import random
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

import psycopg
from psycopg.sql import SQL, Identifier

from tests.harness.checks import eventually, expect
from tests.harness.ordered.status import ReloadWatch, read_status
from tests.harness.pipeline import SINK, SOURCE

from . import faults, pgbench
from .copies import Copy, say

READS = 100_000
MIN_ROUNDS = 12
# Every third round kills a worker while the tables are locked.
KILLS = (None, None, SINK, None, None, SOURCE)
LOCK_SECONDS = (3, 8)
LOCKED_TABLES = (
    "pgbench_accounts",
    "pgbench_branches",
    "pgbench_history",
    "pgbench_tellers",
    "articles",
    "front_page",
)
ARTICLES = 8
WRITE_INTERVAL = 0.02
AGE_INTERVAL = 0.02
# The bodies are stored out of line, so the log omits them from the updates that publish an article.
TABLES = f"""
    CREATE TABLE articles (id int PRIMARY KEY, is_published boolean, body text);
    ALTER TABLE articles ALTER body SET STORAGE EXTERNAL;
    INSERT INTO articles SELECT n, false, repeat(md5(n::text), 100) FROM generate_series(1, {ARTICLES}) n;
    CREATE TABLE front_page (id int PRIMARY KEY, teaser text);
    CREATE TABLE heartbeat (id int PRIMARY KEY, at timestamptz);
    INSERT INTO heartbeat VALUES (1, clock_timestamp())"""
CONDITION = "--where=articles: is_published = true"
EDITS = (
    "UPDATE articles SET is_published = NOT is_published WHERE id = %(id)s",
    "UPDATE articles SET body = repeat(md5(body), 100) WHERE id = %(id)s",
)
UPDATE_FRONT_PAGE = (
    "DELETE FROM front_page WHERE id = %(id)s",
    "INSERT INTO front_page SELECT id, left(body, 8) FROM articles WHERE id = %(id)s AND is_published",
)
MISMATCHES = (
    "(SELECT count(*) FROM articles FULL JOIN front_page USING (id)"
    " WHERE teaser IS DISTINCT FROM left(body, 8))"
)
AGE = "SELECT extract(epoch FROM clock_timestamp() - at)::float8 FROM heartbeat"


@dataclass
class Observations:
    reads: int = 0
    states: set[int | None] = field(default_factory=set)
    partial: list[tuple[int | None, ...]] = field(default_factory=list)
    ages: list[float] = field(default_factory=list)
    # The ages in the rounds without a kill, once the locked tables are parked.
    ages_after_stall: list[float] = field(default_factory=list)
    is_stalled: bool = False

    def read(self, connection: psycopg.Connection) -> None:
        sums = faults.SMALL_SUMS if self.reads % faults.FULL_READ_INTERVAL else faults.ALL_SUMS
        (row,) = connection.execute(f"{sums}, {MISMATCHES}")
        *balances, mismatches = row
        self.reads += 1
        self.states.add(balances[0])
        if None in balances or len(set(balances)) > 1 or mismatches:
            self.partial.append(row)

    def read_until(self, stopping: threading.Event, url: str) -> None:
        with psycopg.connect(url, autocommit=True) as connection:
            while not stopping.wait(faults.BURST_PAUSE):
                for _ in range(faults.BURST_READS):
                    self.read(connection)

    def sample_ages_until(self, stopping: threading.Event, url: str) -> None:
        with psycopg.connect(url, autocommit=True) as connection:
            while not stopping.wait(AGE_INTERVAL):
                ((age,),) = connection.execute(AGE)
                self.ages.append(age)
                if not self.is_stalled:
                    self.ages_after_stall.append(age)


def write_until(stopping: threading.Event, url: str) -> None:
    with psycopg.connect(url, autocommit=True) as connection:
        while not stopping.wait(WRITE_INTERVAL):
            connection.execute("UPDATE heartbeat SET at = clock_timestamp()")
            article = {"id": random.randint(1, ARTICLES)}
            with connection.transaction():
                for statement in (random.choice(EDITS), *UPDATE_FRONT_PAGE):
                    connection.execute(statement, article)


@contextmanager
def locked(url: str, table: str) -> Iterator[None]:
    """Blocks writes but not reads, as `CREATE INDEX` does."""
    with psycopg.connect(url) as connection:
        connection.execute(SQL("LOCK TABLE {} IN SHARE MODE").format(Identifier(table)))
        yield


def await_heartbeat(target: psycopg.Connection) -> None:
    """Waits until the copy has a heartbeat from after this call."""
    ((now,),) = target.execute("SELECT clock_timestamp()")
    query = "SELECT FROM heartbeat WHERE at > %s"
    eventually("a new heartbeat", lambda: target.execute(query, [now]).rowcount)


def run_round(copy: Copy, target: psycopg.Connection, seen: Observations, victim: str | None) -> None:
    tables = random.sample(LOCKED_TABLES, random.randint(1, 2))
    with ExitStack() as locks:
        seen.is_stalled = True
        for table in tables:
            locks.enter_context(locked(copy.target_url, table))
        eventually("a table to be parked", lambda: not read_status(copy.pipeline).is_complete)
        await_heartbeat(target)
        if victim:
            copy.pipeline.kill_worker(victim)
            await_heartbeat(target)
        # After a kill, tasks move once more when the worker returns.
        seen.is_stalled = victim is not None
        time.sleep(random.uniform(*LOCK_SECONDS))

    faults.await_current(copy)
    killed = f", killed the {victim}'s worker" if victim else ""
    say(f"locked {' and '.join(tables)}{killed}; {seen.reads} reads so far")
    expect("the first reads of a partial transaction", seen.partial[:5], [])


def check_reader(copy: Copy) -> None:
    """Proves that a read notices half a transaction in either group."""
    seen = Observations()
    for damage in (
        "UPDATE pgbench_tellers SET tbalance = tbalance + 1",
        "INSERT INTO front_page VALUES (0, '')",
    ):
        with psycopg.connect(copy.target_url) as connection, connection.transaction(force_rollback=True):
            connection.execute(damage)
            seen.read(connection)
    expect("the partial reads of a damaged copy", len(seen.partial), 2)


def describe(ages: list[float]) -> str:
    p99 = statistics.quantiles(ages, n=100, method="inclusive")[98]
    return f"{p99:.2f} s at p99, and at most {max(ages):.2f} s ({len(ages)} samples)"


def run(copy: Copy) -> None:
    seen, stopping = Observations(), threading.Event()
    with pgbench.workload(copy), psycopg.connect(copy.target_url, autocommit=True) as target:
        with psycopg.connect(copy.source_url, autocommit=True) as source:
            source.execute(TABLES)
        copy.settings += (CONDITION,)
        copy.start()
        reloads = ReloadWatch(copy.pipeline)

        with ThreadPoolExecutor(3) as pool:
            threads = [pool.submit(write_until, stopping, copy.source_url)]
            try:
                await_heartbeat(target)
                threads.append(pool.submit(seen.read_until, stopping, copy.target_url))
                threads.append(pool.submit(seen.sample_ages_until, stopping, copy.target_url))
                rounds = 0
                while (rounds < MIN_ROUNDS or seen.reads < READS) and not any(it.done() for it in threads):
                    run_round(copy, target, seen, KILLS[rounds % len(KILLS)])
                    rounds += 1
            finally:
                stopping.set()
            for thread in threads:
                thread.result()

    say(f"{len(seen.partial)} of {seen.reads} reads saw a part of a transaction")
    say(f"the unrelated table's age after each first stall: {describe(seen.ages_after_stall)}")
    say(f"its age including the stalls and restarts: {describe(seen.ages)}")
    expect("the first reads of a partial transaction", seen.partial[:5], [])
    expect("whether the reads saw the copy advance in each round", len(seen.states) > rounds, True)
    expect("the reloads", [line for line in reloads.take() if "table parked" not in line], [])

    # The comparison knows no conditions.
    copy.source.execute("DELETE FROM articles WHERE NOT is_published")
    copy.check_equal()
    check_reader(copy)
