"""Reads the copy of pgbench's tables throughout faults. No read may see a part of a transaction."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial

import psycopg

from tests.harness.backups import PostgresReplica
from tests.harness.checks import eventually, expect
from tests.harness.ordered.status import read_status
from tests.harness.pipeline import SINK, SOURCE
from tests.harness.servers import Servers
from tests.harness.topics import Topics

from . import pgbench
from .copies import OWNER, Copy, say

BROKERS = ("kafka-1", "kafka-2", "kafka-3")
# There are ten faults.
READS_PER_FAULT = 10_000
# After each fault, the reader must see this many new states, so a stalled copy cannot pass.
STATES_AFTER_FAULT = 20
# The pause between bursts is shorter than that between transactions, and leaves CPU time for the servers.
BURST_READS = 10
BURST_PAUSE = 0.005
RECONNECT_PAUSE = 0.05
# Each transaction adds the same amount to all four sums.
SMALL_SUMS = (
    "SELECT (SELECT sum(bbalance) FROM pgbench_branches), (SELECT sum(tbalance) FROM pgbench_tellers)"
)
ALL_SUMS = (
    f"{SMALL_SUMS}, (SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(delta) FROM pgbench_history)"
)
# Only one in this many reads scans the large tables too.
FULL_READ_INTERVAL = 100


@dataclass
class Reads:
    count: int = 0
    states: set[int | None] = field(default_factory=set)
    inconsistent: list[tuple[int | None, ...]] = field(default_factory=list)

    def take(self, connection: psycopg.Connection) -> None:
        (sums,) = connection.execute(SMALL_SUMS if self.count % FULL_READ_INTERVAL else ALL_SUMS)
        self.count += 1
        self.states.add(sums[0])
        if None in sums or len(set(sums)) > 1:
            self.inconsistent.append(sums)

    def take_until(self, stopping: threading.Event, url: str) -> None:
        while not stopping.wait(RECONNECT_PAUSE):
            try:
                with psycopg.connect(url, autocommit=True) as connection:
                    while not stopping.wait(BURST_PAUSE):
                        for _ in range(BURST_READS):
                            self.take(connection)
            except psycopg.OperationalError as error:
                # The target is offline during its backup and its restore.
                if error.sqlstate not in (None, psycopg.errors.AdminShutdown.sqlstate):
                    raise


def bootstrap(servers: Servers) -> str:
    return ",".join(servers.addresses[name.replace("kafka-", "KAFKA_NODE_")] for name in BROKERS)


def restart_broker(copy: Copy, name: str) -> None:
    copy.servers.restart(name)
    eventually("all replicas to be in sync", Topics(bootstrap(copy.servers)).is_fully_replicated)


def await_current(copy: Copy) -> None:
    now = time.time()
    eventually("the copy to catch up", lambda: read_status(copy.pipeline).has_reached(now))


def restore_target(copy: Copy) -> None:
    backup = PostgresReplica(copy.servers, copy.target_database, copy.cleanup, OWNER)
    pgbench.await_transactions(copy, 5 * pgbench.TRANSACTIONS_PER_SECOND)
    await_current(copy)
    backup.restore()


def resync(copy: Copy) -> None:
    request = copy.pipeline.request("POST", SOURCE, "/resync", {})["id"]
    eventually("the resync to start", lambda: read_status(copy.pipeline).resync_id >= request)


def kill_workers(copy: Copy) -> None:
    for _ in range(2):
        copy.pipeline.cluster.kill_worker(None)


def read_through(copy: Copy, name: str, fault: Callable[[], None]) -> int:
    """Reads from before the fault until the copy has caught up and advanced. Returns the number of reads."""
    reads, stopping = Reads(), threading.Event()
    with ThreadPoolExecutor(1) as pool:
        reader = pool.submit(reads.take_until, stopping, copy.target_url)
        try:
            eventually("the first read", lambda: reader.done() or reads.count)
            started = time.monotonic()
            fault()
            await_current(copy)
            seconds, goal = time.monotonic() - started, len(reads.states) + STATES_AFTER_FAULT
            eventually("the copy to advance", lambda: reader.done() or len(reads.states) >= goal)
            eventually("enough reads", lambda: reader.done() or reads.count >= READS_PER_FAULT)
        finally:
            stopping.set()
        reader.result()
    say(f"{name}: caught up after {seconds:.0f} s; {reads.count} reads saw {len(reads.states)} states")
    expect("the first reads with unequal sums", reads.inconsistent[:5], [])
    return reads.count


def check_reader(copy: Copy) -> None:
    """Proves that a read notices half a transaction."""
    reads = Reads()
    with psycopg.connect(copy.target_url) as connection, connection.transaction(force_rollback=True):
        connection.execute("UPDATE pgbench_tellers SET tbalance = tbalance + 1 WHERE tid = 1")
        reads.take(connection)
    expect("the inconsistent reads of a damaged copy", len(reads.inconsistent), 1)


def run(copy: Copy) -> None:
    kills = [
        (f"kill the {side}'s worker", partial(copy.pipeline.kill_worker, side)) for side in (SOURCE, SINK)
    ]
    faults = [
        *kills,
        ("restore the target", partial(restore_target, copy)),
        *((f"restart {name}", partial(restart_broker, copy, name)) for name in BROKERS),
        ("kill both workers", partial(kill_workers, copy)),
        ("resync", partial(resync, copy)),
        *kills,
    ]
    with pgbench.workload(copy):
        copy.start()
        total = sum(read_through(copy, name, fault) for name, fault in faults)
    say(f"none of {total} reads saw a part of a transaction")
    copy.check_equal()
    check_reader(copy)
