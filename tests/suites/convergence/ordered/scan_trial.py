"""Takes the steps that `--scans` adds. It writes to the scanned table whenever it polls the status."""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from random import Random
from typing import Any

from tests.harness.comparison import connect_sql
from tests.harness.ordered.status import read_status
from tests.harness.ordered.targets import SqlTarget
from tests.harness.pipeline import SINK, SOURCE
from tests.harness.waiting import Unchanged

from ..cases import Action
from ..trial import Environment, Result
from ..verdicts import Outcome, Verdict, VerdictError
from . import scans
from .local_trial import LocalTrial
from .scans import ROWS, TABLE
from .trial import OrderedTrial

POLL_SECONDS = 0.15
LOCKED_TABLES = 2


class ScanTrial(OrderedTrial):
    def __init__(self, environment: Environment, result: Result, cleanup: ExitStack) -> None:
        super().__init__(environment, result, cleanup)
        self._name = f"{self.schema}.{TABLE}"
        self._writes = scans.writes(Random(self.case.seed), self.case.source)
        self._locks = cleanup.enter_context(ExitStack())
        self._rows_at_fault = self._kills_at_lock = 0

    def options(self) -> list[str]:
        return [*super().options(), *scans.OPTIONS]

    def actions(self) -> dict[Action, Callable[[], None]]:
        return super().actions() | {
            Action.RESYNC_SCANNED: partial(self._resync, self._name),
            Action.AWAIT_PART: self._await_part,
            Action.AWAIT_LOADED: self._await_loaded,
            Action.RESTART_SOURCE_SERVER: self._restart_source_server,
            Action.RESTART_TARGET_SERVER: partial(self.target_servers.restart, self.case.target),
            Action.LOCK_SCANNED: self._lock_scanned,
            Action.UNLOCK_SCANNED: self._unlock_scanned,
            Action.LOCK_TABLES: partial(self._use_copies, self._lock_tables),
            Action.UNLOCK_TABLES: self._unlock_tables,
            Action.ENLARGE_SCANS: partial(
                self.pipeline.request, "PATCH", SOURCE, "/config", dict.fromkeys(scans.SMALL_SCANS)
            ),
        }

    def _watch(self, final_state: str) -> Iterator[dict[str, Any]]:
        """Yields the scanned table's statuses in the first target, until it has this state."""
        progress, deadline = Unchanged(), self.environment.deadline
        started = time.monotonic()
        while True:
            self.execute(next(self._writes))
            status = self.pipeline.request("GET", SINK, "/copy")
            table = next((each for each in status["tables"] if each["name"] == self._name), None)
            if table and status["resync_id"] >= self._resync_id:
                if table["state"] == final_state:
                    return
                yield table
            idle_seconds = progress.seconds((table and table["loaded_rows"], self.environment.cluster.kills))
            if idle_seconds > deadline or time.monotonic() - started > 6 * deadline:
                details = [f"the table is not {final_state}: {table}", *map(str, self.pipeline.reasons())]
                raise VerdictError(Verdict(Outcome.STOPPED, details))
            time.sleep(POLL_SECONDS)

    def _await_part(self) -> None:
        counts = (int(each["loaded_rows"]) for each in self._watch("LIVE") if each["load"] == "RECEIVING")
        self._rows_at_fault = next((count for count in counts if count >= ROWS // 4), 0)

    def _await_loaded(self) -> None:
        """A load may start over, for example if a kill interrupts DDL, so that is only recorded."""
        counts = [self._rows_at_fault]
        for table in self._watch("LIVE"):
            if table["loaded_rows"] != counts[-1]:
                counts.append(int(table["loaded_rows"]))
        self._note(f"the loaded rows since the fault: {counts}")
        if counts != sorted(counts):
            self.result.has_resumed = False
        elif self._rows_at_fault and len(counts) > 3:
            # The first counts can be of rows that were in flight at the fault.
            self.result.has_resumed = True

    def _restart_source_server(self) -> None:
        self.source_servers.restart(self.case.source)
        self.source = self._cleanup.enter_context(closing(connect_sql(self.source_url)))
        for statement in self.case.setup:
            if statement.startswith("SET "):
                self.source.execute(statement)

    @property
    def _first_target(self) -> SqlTarget:
        assert isinstance(self._targets[0], SqlTarget)
        return self._targets[0]

    def _lock_scanned(self) -> None:
        """Also edits a row of the copy, which a reload would overwrite."""
        self._kills_at_lock = self.environment.cluster.kills
        self._first_target.execute(f"UPDATE {TABLE} SET amount = 1 WHERE id = 0")
        self._use_copy(partial(self._first_target.lock, [TABLE], self._locks))
        list(self._watch("PARKED"))

    def _unlock_scanned(self) -> None:
        self._unlock_tables()
        list(self._watch("LIVE"))
        with self._first_target.connect() as client:
            ((amount,),) = client.query(f"SELECT amount FROM {TABLE} WHERE id = 0")
            client.execute(f"UPDATE {TABLE} SET amount = 0 WHERE id = 0")
        if int(amount):
            self.result.steps["catch up after a lock without a reload"] += 1
        elif self._kills_at_lock == self.environment.cluster.kills:
            raise VerdictError(Verdict(Outcome.UNSTABLE, ["a lock caused a reload", *self._reloads.take()]))

    def _lock_tables(self, target: SqlTarget) -> None:
        names = self._random.sample(target.names(), LOCKED_TABLES)
        self._note(f"locking {names} in {target.engine}")
        target.lock(names, self._locks)

    def _unlock_tables(self) -> None:
        now = time.time()
        self._require("the other tables to advance", lambda: read_status(self.pipeline).source_time >= now)
        self._locks.close()


class LocalScanTrial(ScanTrial, LocalTrial):
    pass
