"""Upgrades and downgrades the workers of ordered copies while a large table loads under writes."""

import secrets
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from tests.harness.checks import eventually, eventually_equal, expect, run_program
from tests.harness.comparison import connect_sql
from tests.harness.engines import MARIADB, POSTGRES
from tests.harness.servers import Servers

from .group import NODES, PROCESSES, WORKERS, Group
from .releases import NEW_PROTOCOL, OLD_PROTOCOL, Releases
from .workload import check_copy, create_database, steady_writes

ROWS = 20_000
# The padding makes the table large enough for a resumable load with the default settings.
FILL = {
    POSTGRES: f"SELECT seq, 0, repeat(md5(seq::text), 32) FROM generate_series(1, {ROWS}) seq; ANALYZE bulk",
    MARIADB: f"SELECT seq, 0, repeat(md5(seq), 32) FROM seq_1_to_{ROWS}; ANALYZE TABLE bulk",
}
DIGEST = "SELECT concat_ws(' ', count(*), sum(id), sum(amount), sum(length(padding))) FROM bulk"
# At this rate, a load would take about seven minutes.
SLOW = {"byte.rate.limit": "50000", "copy.record.max.bytes": "20000", "copy.load.window.bytes": "50000"}
PART_ROWS = 300


class Load:
    def __init__(self, servers: Servers, group: Group, source: str, target: str) -> None:
        self.source, self.target = create_database(servers, source), create_database(servers, target)
        self._group, self._name = group, f"{source}_{secrets.token_hex(4)}"
        self._resync_id = 0
        self._execute("CREATE TABLE bulk (id int PRIMARY KEY, amount int, padding text)")
        self._execute(f"INSERT INTO bulk {FILL[source]}")

    def _execute(self, statement: str) -> None:
        with closing(connect_sql(self.source)) as client:
            client.execute(statement)

    def create(self, programs: Path, source_worker: str, sink_worker: str) -> None:
        run_program(
            programs / "kcctl",
            *(f"--cluster=http://{self._group.http[NODES[0]]}", "replicate", self._name),
            *(f"--from={self.source}", f"--to={self.target}", "--ordered"),
            *(f"--source-config={key}={value}" for key, value in SLOW.items()),
            f"--source-config=worker.selector=name={source_worker}",
            f"--sink-config=worker.selector=name={sink_worker}",
        )

    def _status(self, since: float = 0) -> dict[str, Any]:
        """Waits for a status that reflects the last resync, and the source at this time."""

        def current() -> dict[str, Any]:
            status = self._group.request("GET", f"/connectors/{self._name}-sink/copy")
            is_recent = (status.get("source_time_ms") or 0) > since * 1000
            return status if is_recent and status["resync_id"] >= self._resync_id else {}

        return eventually(f"a current status of {self._name}", current)

    def loaded_rows(self, since: float = 0) -> int:
        tables = (each for each in self._status(since)["tables"] if each["name"].endswith(".bulk"))
        return sum(int(each["loaded_rows"]) for each in tables if each["load"] == "RECEIVING")

    def await_part(self) -> None:
        """Waits for a load in progress, and changes rows on both sides of its position."""
        now = time.time()
        eventually(f"a part of {self._name}'s load", lambda: PART_ROWS <= self.loaded_rows(now) < ROWS)
        self._execute("UPDATE bulk SET amount = amount + id WHERE id % 1000 = 1")

    def check_resumed(self, rows_before: int) -> None:
        now = time.time()
        rows = eventually(f"{self._name} to load", lambda: self.loaded_rows(now))
        expect(f"whether {rows} rows continue {rows_before}", rows >= rows_before, True)

    def resync(self) -> None:
        self._group.request("PATCH", f"/connectors/{self._name}-source/config", SLOW)
        self._resync_id = self._group.request("POST", f"/connectors/{self._name}-source/resync", {})["id"]

    def finish(self) -> None:
        self._group.request("PATCH", f"/connectors/{self._name}-source/config", dict.fromkeys(SLOW))
        now = time.time()
        eventually(f"{self._name} to be complete", lambda: self._status(now)["is_complete"])
        with closing(connect_sql(self.source)) as source, closing(connect_sql(self.target)) as target:
            expect(f"the digest of {self._name}", target.query(DIGEST), source.query(DIGEST))


def finish_loads(loads: list[Load], description: str) -> None:
    for load in loads:
        load.await_part()
        load.finish()
    print(f"ok: {description}", flush=True)


def roll(group: Group, loads: list[Load], releases: Releases) -> None:
    """The last node is upgraded after the workers, so that the cluster accepts old workers until then."""
    old, new = releases.old, releases.new

    def restart(programs: Path, *names: str) -> None:
        for name in names:
            for load in loads:
                load.await_part()
            group.restart(programs, name)

    restart(new, *NODES[:-1])
    # The restart passes the leadership to a new node.
    restart(old, NODES[-1])
    restart(new, WORKERS[0])
    finish_loads(loads, "loads of old workers end with one new worker")

    for load in loads:
        load.resync()
    restart(new, WORKERS[1])
    restart(old, WORKERS[0])
    group.await_protocol(new, OLD_PROTOCOL)
    finish_loads(loads, "loads of new workers end with one old worker")

    for load in loads:
        load.resync()
    restart(new, WORKERS[0])
    for load in loads:
        load.check_resumed(PART_ROWS)
    restart(new, NODES[-1])
    group.await_protocol(new, NEW_PROTOCOL)
    restart(new, *WORKERS)
    for load in loads:
        load.check_resumed(PART_ROWS)
    finish_loads(loads, "loads resume when a worker is upgraded, and once all programs are new")


def replace_all(group: Group, loads: list[Load], releases: Releases) -> None:
    for load in loads:
        load.await_part()
    group.kill_all()
    group.start(releases.new, *PROCESSES)
    finish_loads(loads, "loads of killed old workers end with new programs")


def upgrade_during_loads(servers: Servers, group: Group, releases: Releases) -> None:
    loads = [Load(servers, group, POSTGRES, MARIADB), Load(servers, group, MARIADB, POSTGRES)]
    group.start(releases.old, *PROCESSES)
    with ExitStack() as writers:
        # Each worker runs one pipeline's source and the other's sink.
        for load, workers in zip(loads, (WORKERS, WORKERS[::-1]), strict=True):
            writers.enter_context(steady_writes(load.source))
            load.create(releases.old, *workers)
        upgrade = roll if releases.are_consecutive else replace_all
        upgrade(group, loads, releases)
    for load in loads:
        check_copy(load.source, load.target)
    eventually_equal(
        "the verdicts that are unhealthy",
        lambda: [health for health in group.verdicts().values() if health["verdict"] != "healthy"],
        [],
    )
    group.check_running()
