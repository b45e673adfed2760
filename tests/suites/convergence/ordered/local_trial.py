"""Runs an ordered case on its own `towpath server --no-kafka`, because a disaster affects a whole log."""

import base64
import os
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

from tests.harness.comparison import connect_sql
from tests.harness.engines import POSTGRES
from tests.harness.local_server import LocalServer
from tests.harness.ordered.status import ReloadWatch
from tests.harness.pipeline import SINK, SOURCE
from tests.harness.topics import Topics

from ..cases import Action
from ..trial import Environment, Result
from ..verdicts import Verdict
from . import log_disasters
from .trial import OrderedTrial

MIB = 2**20
DISK_BYTES = 96 * MIB
LIMIT_BYTES = 4 * MIB
# The table's values are random, so even compressed they exceed the limit and SQLite's page cache.
BULK = "bulk"
BULK_ROWS = 1024
BULK_ROW_BYTES = 6 * 1024
SLOW_LOAD = {"copy.load.window.bytes": str(MIB), "byte.rate.limit": str(MIB)}
FLIPPED_BYTES = 20
LOG_IS_FULL = "cannot write the local log"
WAITS_FOR_SPACE = "waiting to start"
RAFT_IS_FULL = "kind: StorageFull"


class NoTopics(Topics):
    """The topics are removed with the server's data directory."""

    def __init__(self) -> None:
        pass

    def delete_containing(self, text: str) -> None:
        pass


class LocalTrial(OrderedTrial):
    def __init__(self, environment: Environment, result: Result, cleanup: ExitStack) -> None:
        assert isinstance(environment.cluster, LocalServer)
        self._server = environment.cluster
        if result.case.disaster in log_disasters.ON_SMALL_DISK:
            self._server.mount_disk(DISK_BYTES, cleanup)
        if result.case.disaster in log_disasters.WITH_SMALL_LIMIT:
            self._server.arguments.append(f"--log-limit={LIMIT_BYTES // MIB}MiB")
        self._server.start()
        super().__init__(environment, result, cleanup)
        self._bulk_reloads = ReloadWatch(self.pipeline)
        if self.case.disaster in (*log_disasters.ON_SMALL_DISK, Action.EXCEED_LIMIT):
            # These may lose nothing, and a sink is healthy while it applies their backlog.
            self._max_silent_seconds = environment.deadline

    def run(self) -> Verdict:
        if self.case.disaster in log_disasters.DISASTERS:
            self.source.execute(f"CREATE TABLE {BULK} (id integer PRIMARY KEY, body text)")
        try:
            return super().run()
        finally:
            self._server.check_running()

    def actions(self) -> dict[Action, Callable[[], None]]:
        return super().actions() | {
            Action.KILL_SERVER: self._server.kill,
            Action.START_SERVER: self._server.start,
            Action.WRITE_BULK: self._write_bulk,
            Action.PAUSE_IN_LOAD: self._pause_in_load,
            Action.FLIP_LOG_BYTES: lambda: self._damage(self._flip_bytes),
            Action.TRUNCATE_LOG: lambda: self._damage(self._truncate),
            Action.DELETE_LOG: lambda: self._damage(Path.unlink),
            Action.CHECK_RELOADED: self._check_reloaded,
            Action.FILL_DISK: self._fill_disk,
            Action.KEEP_DISK_FULL: self._keep_disk_full,
            Action.START_ON_FULL_DISK: self._start_on_full_disk,
            Action.FREE_DISK: self._free_disk,
            Action.EXCEED_LIMIT: self._exceed_limit,
            Action.TAKE_TARGET_DOWN: self._take_target_down,
            Action.OVERFLOW_LOG: self._overflow_log,
            Action.BRING_TARGET_UP: self._bring_target_up,
        }

    def _await_topics(self) -> None:
        """Waits until the source has confirmed all changes so far, which are then in the local log."""
        if self.case.source == POSTGRES:
            ((end,),) = self.source.query("SELECT pg_current_wal_lsn()")
            slot = f"""
                SELECT 1 FROM pg_replication_slots
                WHERE database = current_database() AND confirmed_flush_lsn >= '{end}' AND NOT temporary"""
            self._require(f"the slot to reach {end}", lambda: self.source.query(slot))
        else:
            file, size, *_ = self.source.query("SHOW BINARY LOGS")[-1]
            self._require(f"the offset {file}:{size}", lambda: self._binlog_offset() >= (file, int(size)))

    def _binlog_offset(self) -> tuple[str, int]:
        offsets = (each["offset"] for each in self.pipeline.request("GET", SOURCE, "/offsets")["offsets"])
        return max(
            ((each["binlog_file"], int(each["binlog_pos"])) for each in offsets if "binlog_file" in each),
            default=("", 0),
        )

    def _write_bulk(self, transactions: int = 16) -> None:
        """Replaces every row of the bulk table."""
        self._bulk_reloads.take()
        count = BULK_ROWS // transactions
        with closing(connect_sql(self.source_url)) as client:
            for first in range(0, BULK_ROWS, count):
                rows = ", ".join(
                    f"({key}, '{base64.b64encode(self._random.randbytes(BULK_ROW_BYTES)).decode()}')"
                    for key in range(first, first + count)
                )
                client.execute(
                    f"BEGIN; DELETE FROM {BULK} WHERE id >= {first} AND id < {first + count};"
                    f"INSERT INTO {BULK} VALUES {rows}; COMMIT"
                )

    def _check_reloaded(self) -> None:
        reloads = [line for line in self._bulk_reloads.take() if f".{BULK}" in line]
        assert reloads, "the disaster has destroyed no unread record"
        self._note(reloads[0])

    def _pause_in_load(self) -> None:
        def is_loading() -> bool:
            tables = self.pipeline.request("GET", SINK, "/copy")["tables"]
            return any(each["name"] == table and each["load"] == "RECEIVING" for each in tables)

        table = f"{self.schema}.{BULK}"
        self.pipeline.request("PATCH", SOURCE, "/config", SLOW_LOAD)
        self._resync(table)
        self._require("the load to start", is_loading)
        self.take(Action.PAUSE_SINK)
        self._require("the sink to pause", lambda: self.pipeline.status((SINK,))[-1].state == "PAUSED")
        assert is_loading(), "the load has ended before the disaster"

    def _damage(self, damage: Callable[[Path], None]) -> None:
        """Recent records are in SQLite's WAL, and older ones in its main file."""
        paths = (self._server.log_folder / name for name in ("log.db", "log.db-wal"))
        sizes = {path: size for path in paths if (size := path.stat().st_size)}
        assert sum(sizes.values()) >= BULK_ROWS * BULK_ROW_BYTES, f"the records are not in {sizes}"
        for path, size in sizes.items():
            damage(path)
            self._note(f"damaged {path.name}, which had {size} bytes")

    def _flip_bytes(self, path: Path) -> None:
        with path.open("r+b") as file:
            for position in self._random.sample(range(path.stat().st_size), FLIPPED_BYTES):
                flipped = bytes(byte ^ 1 for byte in os.pread(file.fileno(), 1, position))
                os.pwrite(file.fileno(), flipped, position)

    def _truncate(self, path: Path) -> None:
        os.truncate(path, self._random.randrange(path.stat().st_size // 2))

    def _fill_disk(self, restarts: bool = False) -> None:
        reserve = self._server.log_folder / "reserve"
        assert reserve.exists()
        if restarts:
            self._server.kill()
        self._server.fill_disk()
        if restarts:
            self._server.start()
        self._require("the server to release its reserve", lambda: not reserve.exists())
        self._supervise()

    def _start_on_full_disk(self) -> None:
        """Restarts until the server has no space left to give up, and once more with a new reserve."""

        def is_waiting() -> bool:
            self._server.reap()
            self._server.fill_disk()
            self._server.spawn()
            signs = (WAITS_FOR_SPACE, "server is ready")
            self._require("a start or a wait", lambda: any(text in self._server.output() for text in signs))
            return WAITS_FOR_SPACE in self._server.output()

        self._require("the server to wait for space", is_waiting)
        self._server.free_disk()
        self._server.await_worker()
        self._require("a new reserve", (self._server.log_folder / "reserve").exists)
        self._fill_disk(restarts=True)

    def _keep_disk_full(self) -> None:
        def has_failed() -> bool:
            self._server.fill_disk()
            self._write_bulk()
            return any(text in self._server.output() for text in (LOG_IS_FULL, RAFT_IS_FULL))

        self._require("a write to fail", has_failed)

    def _free_disk(self) -> None:
        self._server.free_disk()
        self._supervise()

    def _supervise(self) -> None:
        """A server whose Raft log has found no space must exit with advice, and then start again."""
        if RAFT_IS_FULL in self._server.output():
            # The server exits at its next commit of offsets.
            self._write_bulk()
            self._require("the server to exit", self._server.exited_processes)
            assert "has free space, then restart" in self._server.output(), "the exit has no advice"
            self.result.steps["advised: restart after a full disk"] += 1
            self._server.reap()
            self._server.start()

    def _exceed_limit(self) -> None:
        self._write_bulk(transactions=1)
        self._check_limit()

    def _overflow_log(self) -> None:
        for _ in range(3):
            self._write_bulk()
            self._check_limit()

    def _check_limit(self) -> None:
        self._await_topics()
        sizes = {path.name: path.stat().st_size for path in self._server.log_folder.glob("log.db*")}
        self._note(f"the log's files have {sizes} bytes")
        assert sum(sizes.values()) <= LIMIT_BYTES, f"the log exceeds its limit of {LIMIT_BYTES} bytes"

    def _take_target_down(self) -> None:
        """Other cases share the server, and only PostgreSQL can take one database offline."""
        if self.case.target != POSTGRES:
            self.take(Action.STOP_SINK)
            return
        name = f"{self.result.name}_copy"
        self.environment.servers.execute(
            POSTGRES,
            "postgres",
            f"ALTER DATABASE {name} ALLOW_CONNECTIONS false",
            f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'",
        )

    def _bring_target_up(self) -> None:
        if self.case.target != POSTGRES:
            self.take(Action.RESUME_SINK)
            return
        self._require("the outage to be reported", lambda: self.pipeline.reasons([SINK]))
        statement = f"ALTER DATABASE {self.result.name}_copy ALLOW_CONNECTIONS true"
        self.environment.servers.execute(POSTGRES, "postgres", statement)
