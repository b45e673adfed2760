"""Upgrades ClickHouse copies, which must keep their storage, and their types until a resync."""

import secrets
import time
from contextlib import ExitStack, closing
from pathlib import Path

from tests.harness.checks import eventually, eventually_equal, expect, run_program
from tests.harness.clickhouse_client import ClickHouseClient
from tests.harness.comparison import connect_sql
from tests.harness.engines import CLICKHOUSE, MARIADB, POSTGRES
from tests.harness.servers import Servers

from .group import NODES, PROCESSES, WORKERS, Group
from .releases import NEW_PROTOCOL, OLD_PROTOCOL, Releases
from .workload import create_database, steady_writes

INSTANT = "DateTime64(6, 'UTC')"
# Each column's type in the source, in the storage of release 5b9a5fe5, and in a later one, with a value.
COLUMNS = {
    POSTGRES: {
        "amount": ("numeric", "Nullable(Decimal(76, 30))", "Nullable(Decimal(76, 26))", "1.5"),
        "paid": ("timestamptz NOT NULL", f"Nullable({INSTANT})", INSTANT, "now()"),
    },
    MARIADB: {"amount": ("int unsigned", "Nullable(Int64)", "Nullable(UInt32)", "4294967295")},
}
RETYPE_KEY = {
    POSTGRES: "ALTER TABLE orders ALTER id TYPE text",
    MARIADB: "ALTER TABLE orders MODIFY id varchar(9)",
}


class Copy:
    def __init__(self, servers: Servers, group: Group, engine: str, cleanup: ExitStack) -> None:
        self.source = create_database(servers, engine)
        self.engine = engine
        self._group = group
        self._name = f"{engine}_{secrets.token_hex(4)}"
        self._target = cleanup.enter_context(servers.database(CLICKHOUSE, self._name))
        self._client = ClickHouseClient(self._target)
        self._columns = COLUMNS[engine]
        self._has_early_types = False
        self.create_table("orders")

    def execute(self, statement: str) -> None:
        with closing(connect_sql(self.source)) as client:
            client.execute(statement)

    def kcctl(self, programs: Path, command: str, *arguments: str) -> None:
        cluster = f"--cluster=http://{self._group.http[NODES[0]]}"
        run_program(programs / "kcctl", cluster, command, self._name, *arguments)

    def create(self, programs: Path) -> None:
        self._has_early_types = "0.1.0" in run_program(programs / "kcctl", "--version")
        self.kcctl(
            programs, "replicate", f"--from={self.source}", f"--to={self._target}", "--ordered", "--wait"
        )

    def create_table(self, table: str) -> None:
        columns = ", ".join(f"{name} {column[0]}" for name, column in self._columns.items())
        self.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, {columns})")
        self.insert(table, 1)

    def insert(self, table: str, key: int) -> None:
        values = ", ".join(column[-1] for column in self._columns.values())
        self.execute(f"INSERT INTO {table} VALUES ({key}, {values})")

    def await_source(self) -> None:
        now = time.time()

        def is_current() -> bool:
            status = self._group.request("GET", f"/connectors/{self._name}-sink/copy")
            return bool(status["is_complete"]) and (status.get("source_time_ms") or 0) > now * 1000

        eventually(f"{self._name} to be complete and current", is_current)

    def storages(self) -> dict[str, str]:
        """Returns the UUID of each table's storage, which a reload changes."""
        self.await_source()
        return dict(
            self._client.query(
                "SELECT name, toString(uuid) FROM system.tables"
                " WHERE startsWith(database, currentDatabase() || '_towpath_') AND NOT startsWith(name, '_')"
            )
        )

    def check_types(self, table: str, are_new: bool) -> None:
        query = f"""SELECT name, type FROM system.columns
            WHERE startsWith(database, currentDatabase() || '_towpath_') AND table = '{table}'
                AND name != 'id' AND NOT startsWith(name, '_')"""
        eventually(f"the copy of {table}", lambda: self._client.query(query))
        self.await_source()
        index = 1 if self._has_early_types and not are_new else 2
        expected = {name: column[index] for name, column in self._columns.items()}
        expect(f"the types of {self._name}'s {table}", dict(self._client.query(query)), expected)

    def lose_slot(self) -> None:
        source = f"/connectors/{self._name}-source"
        slot = "pg_replication_slots WHERE database = current_database()"
        self._group.request("PUT", f"{source}/stop")
        with closing(connect_sql(self.source)) as client:
            eventually_equal("the active slots", lambda: client.query(f"SELECT 1 FROM {slot} AND active"), [])
            client.execute(f"SELECT pg_drop_replication_slot(slot_name) FROM {slot}")
        self._group.request("PUT", f"{source}/resume")


def check_rolling_upgrade(group: Group, copies: list[Copy], releases: Releases) -> None:
    """The last node stays old until the end, so that the cluster still accepts old workers."""
    old, new = releases.old, releases.new
    before = [copy.storages() for copy in copies]
    group.restart(new, *NODES[:-1])
    # The restart passes the leadership to a new node.
    group.restart(old, NODES[-1])

    for description, programs, names, protocol in (
        ("one new worker", new, WORKERS[:1], OLD_PROTOCOL),
        ("new workers", new, WORKERS[1:], OLD_PROTOCOL),
        ("old workers again", old, WORKERS, OLD_PROTOCOL),
        ("only new programs", new, (*WORKERS, NODES[-1]), NEW_PROTOCOL),
    ):
        group.restart(programs, *names)
        group.await_protocol(new, protocol)
        expect(f"the storages with {description}", [copy.storages() for copy in copies], before)
        print(f"ok: nothing is reloaded with {description}", flush=True)


def check_offline_upgrade(group: Group, copies: list[Copy], releases: Releases) -> None:
    before = [copy.storages() for copy in copies]
    group.kill_all()
    group.start(releases.new, *PROCESSES)
    group.await_protocol(releases.new, NEW_PROTOCOL)

    expect("the storages with new programs", [copy.storages() for copy in copies], before)
    print("ok: nothing is reloaded with new programs", flush=True)


def check_source_changes(copy: Copy) -> None:
    copy.execute("TRUNCATE TABLE orders")
    copy.insert("orders", 2)
    copy.check_types("orders", are_new=False)

    before = copy.storages()["orders"]
    copy.execute(RETYPE_KEY[copy.engine])
    eventually("the reload of orders", lambda: copy.storages()["orders"] != before)
    copy.check_types("orders", are_new=False)

    copy.create_table("added")
    copy.check_types("added", are_new=False)


def check_resyncs(copy: Copy, programs: Path) -> None:
    copy.kcctl(programs, "resync", "orders", "--wait")
    copy.check_types("orders", are_new=True)
    copy.check_types("added", are_new=False)
    copy.kcctl(programs, "verify")

    copy.kcctl(programs, "resync", "--wait")
    copy.create_table("later")
    copy.check_types("added", are_new=True)
    copy.check_types("later", are_new=True)


def upgrade_clickhouse_copies(servers: Servers, folder: Path, releases: Releases) -> None:
    with ExitStack() as databases, Group(servers.addresses["KAFKA_BOOTSTRAP"], folder) as group:
        check_copies(group, [Copy(servers, group, engine, databases) for engine in COLUMNS], releases)


def check_copies(group: Group, copies: list[Copy], releases: Releases) -> None:
    old, new = releases.old, releases.new
    group.start(old, *PROCESSES)
    with ExitStack() as writers:
        for copy in copies:
            writers.enter_context(steady_writes(copy.source))
            copy.create(old)
            copy.check_types("orders", are_new=False)
        check_upgrade = check_rolling_upgrade if releases.are_consecutive else check_offline_upgrade
        check_upgrade(group, copies, releases)

    for copy in copies:
        copy.kcctl(new, "verify")
        check_source_changes(copy)
    before = copies[0].storages()["orders"]
    copies[0].lose_slot()
    eventually("the reload after a lost slot", lambda: copies[0].storages()["orders"] != before)
    copies[0].check_types("orders", are_new=False)
    print("ok: truncated, reloaded and new tables keep the old types", flush=True)

    for copy in copies:
        check_resyncs(copy, new)
        copy.kcctl(new, "verify")
    print("ok: a resync gives the new types", flush=True)
    group.check_running()
