"""Switches the pipelines of an old release to the ordered format, while they are written and read."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

from tests.harness.checks import eventually_equal, expect
from tests.harness.comparison import connect_sql
from tests.harness.engines import MARIADB, POSTGRES
from tests.harness.servers import Servers

from .copies import Copy
from .group import PROCESSES, Group
from .releases import NEW_PROTOCOL, Releases
from .workload import check_copy, steady_writes

ENGINES = [(POSTGRES, POSTGRES), (POSTGRES, MARIADB), (MARIADB, POSTGRES)]
WRITE_INTERVAL = 0.02
READ_INTERVAL = 0.002


@contextmanager
def steady_reads(url: str) -> Iterator[None]:
    """Fails if a read fails, or finds a table empty or `events` smaller than before."""
    stopping = threading.Event()

    def read_until_stopped() -> str:
        reads, before = 0, 1
        with closing(connect_sql(url)) as client:
            while not stopping.wait(READ_INTERVAL):
                row = client.query("SELECT (SELECT count(*) FROM events), count(*) FROM accounts")[0]
                events, accounts = (int(str(count)) for count in row)
                expect(f"{row} to follow {before} events", events >= before and accounts > 0, True)
                reads, before = reads + 1, events
        return f"{reads} reads found rows, the last one {before} events"

    with ThreadPoolExecutor(1) as pool:
        reader = pool.submit(read_until_stopped)
        try:
            yield
        finally:
            stopping.set()
        print(f"ok: {reader.result()}", flush=True)


def switch_pipelines(servers: Servers, group: Group, releases: Releases) -> None:
    old, new = releases.old, releases.new
    *copies, late = (Copy(servers, group, *pair) for pair in (*ENGINES, ENGINES[0]))
    group.start(old, *PROCESSES)
    with ExitStack() as writers:
        for copy in copies:
            writers.enter_context(steady_writes(copy.source, WRITE_INTERVAL))
            copy.create(old)
        for name in reversed(PROCESSES):
            group.stop(name)
        group.start(new, *PROCESSES)
        group.await_protocol(new, NEW_PROTOCOL)
        for copy in copies:
            copy.check_progress()
            with steady_reads(copy.target):
                copy.switch(new)
    for copy in copies:
        check_copy(copy.source, copy.target)
    with steady_writes(late.source):
        late.create(releases.oldest_client)
    late.check_complete(releases)
    eventually_equal(
        "the verdicts that are unhealthy",
        lambda: [health for health in group.verdicts().values() if health["verdict"] != "healthy"],
        [],
    )
    group.check_running()
    print("ok: the switched copies are equal, and the oldest supported `kcctl replicate` works", flush=True)
