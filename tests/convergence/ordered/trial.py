"""Runs an ordered case, which passes only if it ends equal and healthy, and `kcctl verify` agrees."""

import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from random import Random

from .. import marker
from ..backups import PostgresBackup
from ..cases import Action
from ..engines import POSTGRES
from ..pipeline import SINK, SOURCE
from ..postgres_client import APPLICATION, PostgresClient
from ..recovery import MAX_SILENT_SECONDS, RecoveryTrial
from ..tables import StatementError
from ..trial import Environment, Result, disputed
from ..verdicts import Outcome, Verdict, VerdictError
from ..verification import DIFFERENT, EQUAL, verify_healthy
from ..waiting import Unchanged
from . import self_check
from .comparison import compare, read_database, table_names
from .model import EXTENSIONS, SCHEMAS, SEARCH_PATH
from .status import necessary_advice, read_status
from .writers import concurrent_writes

POLL_SECONDS = 0.5
DAMAGE = f"""
    UPDATE {marker.NAME} SET amount = amount - 1e-10 WHERE id = 1; DELETE FROM {marker.NAME} WHERE id = 2;
    INSERT INTO ledger VALUES (NULL, NULL)"""


class OrderedTrial(RecoveryTrial):
    target: PostgresClient

    def __init__(self, environment: Environment, result: Result, cleanup: ExitStack) -> None:
        super().__init__(environment, result, cleanup)
        self.topic_prefix = f"{result.name}.ordered"
        self.target.execute(";".join(EXTENSIONS))
        self._random = Random(self.case.seed)
        self._writers, self._reader = cleanup.enter_context(ExitStack()), cleanup.enter_context(ExitStack())
        self._resync_id = 0
        # A table that leaves the filter, or that a replaced source lacks, is deliberately never dropped.
        self._released: set[str] = set()

    def options(self) -> list[str]:
        return ["--ordered", "--tables", ",".join(f"{schema}.*" for schema in SCHEMAS)]

    def actions(self) -> dict[Action, Callable[[], None]]:
        return super().actions() | {
            Action.EDIT_SOURCE: lambda: self.pipeline.patch(
                SOURCE, "copy.load.window.bytes", f"{self._new_size()}00000"
            ),
            Action.EDIT_SINK: lambda: self.pipeline.patch(
                SINK, "consumer.override.max.poll.records", self._new_size()
            ),
            Action.RESYNC: self._resync,
            Action.RESYNC_TABLE: lambda: self._resync("public.ledger"),
            Action.START_WRITERS: lambda: self._writers.enter_context(concurrent_writes(self.source_url)),
            Action.STOP_WRITERS: self._writers.close,
            Action.CREATE_VIEWS: self._create_views,
            Action.DROP_VIEWS: self._drop_views,
            Action.BEGIN_READ: self._begin_read,
            Action.END_READ: self._reader.close,
            Action.DISCONNECT: self._disconnect,
            Action.DROP_COPY: lambda: self._use_copy(
                lambda tables: f"DROP TABLE {self._random.choice(tables)}"
            ),
            Action.REPLACE_SOURCE: self._replace_source,
        }

    def _await_topics(self) -> None:
        """An idle source still writes a record each second, so this waits for two more."""

        def end() -> int:
            return sum(self.environment.topics.end_offsets(self.topic_prefix).values())

        before = end()
        self._require("more records", lambda: end() >= before + 2)

    def _resync(self, *tables: str) -> None:
        self._resync_id = int(self.pipeline.request("POST", SOURCE, "/resync", {"tables": tables})["id"])

    def _use_copy(self, statement: Callable[[list[str]], str], client: PostgresClient | None = None) -> None:
        """Runs a statement on the copy's current tables, which the sink may be renaming or dropping."""

        def has_run() -> bool:
            tables = table_names(self.target)
            try:
                (client or self.target).execute(statement(tables))
            except StatementError as error:
                self._note(f"the target rejected a statement: {error}")
                return False
            return True

        self._require("the target to accept a statement", has_run)

    def _create_views(self) -> None:
        def views(tables: list[str]) -> str:
            return ";".join(f"CREATE VIEW reports.v{n} AS TABLE {name}" for n, name in enumerate(tables))

        self._use_copy(lambda tables: f"CREATE SCHEMA reports; {views(tables)}")

    def _drop_views(self) -> None:
        self._use_copy(lambda _: "DROP SCHEMA reports CASCADE")

    def _begin_read(self) -> None:
        reader = self._reader.enter_context(closing(PostgresClient(self.target_url)))
        self._use_copy(lambda tables: f"BEGIN; LOCK {', '.join(tables)} IN ACCESS SHARE MODE", reader)

    def _disconnect(self) -> None:
        self._random.choice((self.source, self.target)).execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
            f" WHERE datname = current_database() AND application_name <> '{APPLICATION}'"
        )

    def _exclude_tables(self) -> None:
        self._released = set(table_names(self.target))
        super()._exclude_tables()

    def _replace_source(self) -> None:
        self._released = set(table_names(self.target))
        servers, name = self.environment.servers, self.result.name
        backup = PostgresBackup(servers, name)
        self._lose_log()
        servers.execute(
            POSTGRES,
            "postgres",
            f"DROP DATABASE {name} WITH (FORCE)",
            f"CREATE DATABASE {name} STRATEGY FILE_COPY",
        )
        backup.restore()
        self.source = self._cleanup.enter_context(closing(PostgresClient(self.source_url)))
        self.source.execute(SEARCH_PATH)

    def await_verdict(self) -> Verdict:
        verdict = self.await_copy(writes_marker=True)
        if blocked := [
            each for each in self.result.rejections if "replica identity" in each or "lock timeout" in each
        ]:
            return Verdict(Outcome.STOPPED, ["the pipeline made the application's statements fail", *blocked])
        return verdict

    def await_copy(self, writes_marker: bool) -> Verdict:
        self._converge()
        if writes_marker:
            self.execute(marker.LAST_WRITE)
            self._converge()
        return Verdict(Outcome.EQUAL, self.pipeline.past_failures() if writes_marker else [])

    def _converge(self) -> None:
        """Returns when the copy is equal, healthy and complete, and has passed the time of this call."""
        original, started, deadline = read_database(self.source), time.time(), self.environment.deadline
        has_struck = self.case.disaster and self.result.steps[self.case.disaster.value]
        silence, progress, noted = Unchanged(), Unchanged(), set[str]()
        while True:
            time.sleep(POLL_SECONDS)
            status = read_status(self.pipeline)
            is_current = status.has_reached(started) and status.resync_id >= self._resync_id
            idle_seconds = progress.seconds((status.pending, self.environment.cluster.kills))
            is_late = idle_seconds > deadline or time.time() - started > 3 * deadline
            differences = (
                compare(original, self.target, self._released) if is_current or is_late or has_struck else []
            )
            # The verdicts are read last, so that they cannot predate the differences.
            reasons = self.pipeline.reasons()
            if is_current and not differences and not reasons:
                return
            reports = [*map(str, reasons), *status.pending]
            for report in set(reports) - noted:
                self._note(report)
            noted = set(reports)
            is_silent = bool(differences) and not reasons
            # A starting task is healthy, and other cases can kill its worker several times in a row.
            silent_seconds = silence.seconds((is_silent, self.environment.cluster.kills)) * is_silent
            self.result.silent_seconds = max(self.result.silent_seconds, silent_seconds)
            if is_late or silent_seconds > MAX_SILENT_SECONDS:
                outcome = Outcome.STOPPED if reasons else Outcome.SILENT if differences else Outcome.UNSTABLE
                state = f"the status is {'' if is_current else 'not '}complete and current"
                raise VerdictError(Verdict(outcome, [state, *reports, *differences[:8]]))
            for statement in necessary_advice(status, self.source):
                self._note(statement)
                self.source.execute(statement)
                self.result.steps["advised: ALTER TABLE"] += 1
            if has_struck and self.case.disaster is Action.REPLACE_SOURCE and not self._tried:
                self._respond([reason for reason in reasons if "kcctl resync" in reason.fix])

    def dispute_equal(self) -> Verdict | None:
        found = verify_healthy(self.pipeline)
        return None if found.state == EQUAL and not found.differences else disputed("is equal", found)

    def dispute_damage(self) -> Verdict | None:
        """Damages one equal copy in each run. `kcctl verify` must notice, and repair it."""
        if self.case.target in self.environment.self_checked:
            return None
        self.environment.self_checked.add(self.case.target)
        self_check.check_comparison(self.environment.servers, f"{self.result.name}_check")
        self.target.execute(DAMAGE)
        found, expected = verify_healthy(self.pipeline), ["CHANGED", "EXTRA", "MISSING"]
        if found.state != DIFFERENT or sorted(each["kind"] for each in found.differences) != expected:
            return disputed(f"has the differences {expected}", found)
        verify_healthy(self.pipeline, "--repair", "--delete-extra")
        self._converge()
        return None
