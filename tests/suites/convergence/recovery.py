"""Runs a case with a disaster. The pipeline must recover, or report the damage and print a fix that works."""

import re
import shlex
import time
from collections.abc import Callable
from contextlib import ExitStack, closing

from tests.harness import backups, marker
from tests.harness.advice import Command, Reason
from tests.harness.comparison import compare_tables, connect, read_all
from tests.harness.engines import POSTGRES
from tests.harness.pipeline import SINK, SOURCE
from tests.harness.tables import StatementError
from tests.harness.waiting import Unchanged, wait_until

from .cases import DISTRACTIONS, Action, Change
from .trial import QUIET_SECONDS, Environment, Result, Trial
from .verdicts import Outcome, Verdict, VerdictError

MAX_SILENT_SECONDS = 15
# A fix is applied once nothing has changed for this long, because many reasons clear automatically.
ADVICE_SECONDS = 3
# The time that a fix gets before the next one is tried, unless it ends with a verification, which waits.
FIX_SECONDS = 12
TABLE_FILTER = "table.include.list"


class RecoveryTrial(Trial):
    def __init__(self, environment: Environment, result: Result, cleanup: ExitStack) -> None:
        super().__init__(environment, result, cleanup)
        self._cleanup = cleanup
        self._backup: backups.Backup | None = None
        self._table_filter = ""
        self._distractions = list(self.case.distractions)
        self._tried: list[list[Command]] = []
        # When the disaster was complete, and its connectors were resumed.
        self._struck_at = 0.0

    def actions(self) -> dict[Action, Callable[[], None]]:
        topics = self.environment.topics
        return {
            Action.AWAIT_EQUAL: self._await_equal,
            Action.AWAIT_TOPICS: self._await_topics,
            Action.STOP_SOURCE: lambda: self.pipeline.stop(SOURCE),
            Action.STOP_SINK: lambda: self.pipeline.stop(SINK),
            Action.EDIT_SOURCE: lambda: self.pipeline.patch(SOURCE, "max.batch.size", self._new_size()),
            Action.EDIT_SINK: lambda: self.pipeline.patch(SINK, "batch.size", self._new_size()),
            Action.BACK_UP: lambda: self._save(backups.back_up),
            Action.DETACH_REPLICA: lambda: self._save(backups.detach_replica),
            Action.RESTORE: self._restore,
            Action.FAIL_OVER: self._restore,
            Action.LOSE_LOG: self._lose_log,
            Action.RECREATE_TOPICS: lambda: topics.recreate(self.topic_prefix),
            Action.EXPIRE_RECORDS: lambda: topics.delete_records(self.topic_prefix),
            Action.EXCLUDE_TABLES: self._exclude_tables,
            Action.INCLUDE_TABLES: lambda: self.pipeline.patch(SOURCE, TABLE_FILTER, self._table_filter),
        }

    def take(self, step: Change | Action) -> None:
        actions = self.actions()
        if isinstance(step, Action):
            self._note(step.value)
        if isinstance(step, Action) and step in actions:
            actions[step]()
            self.result.steps[step.value] += 1
        else:
            super().take(step)
        if isinstance(step, Action) and step not in DISTRACTIONS:
            self._struck_at = time.monotonic()

    def _note(self, event: str) -> None:
        self.result.journal.append(f"{time.strftime('%T', time.gmtime())} {event}")

    def _require(self, what: str, condition: Callable[[], object]) -> None:
        if not wait_until(condition, self.environment.deadline):
            raise TimeoutError(f"waited {self.environment.deadline} s for {what}")

    def _new_size(self) -> str:
        return str(100 + self.result.steps.total())

    def _await_equal(self) -> None:
        verdict = self.await_copy(writes_marker=False)
        if verdict.outcome is not Outcome.EQUAL:
            raise VerdictError(verdict)

    def _await_topics(self) -> None:
        ends, topics = Unchanged(), self.environment.topics
        self._require(
            "idle topics", lambda: ends.seconds(topics.end_offsets(self.topic_prefix)) > QUIET_SECONDS
        )

    def _save(self, save: Callable[..., backups.Backup]) -> None:
        self._backup = save(
            self.environment.servers, self.case.target, f"{self.result.name}_copy", self._cleanup
        )
        self._reconnect()

    def _restore(self) -> None:
        assert self._backup
        self._backup.restore()
        self._reconnect()

    def _reconnect(self) -> None:
        self.target = self._cleanup.enter_context(closing(connect(self.target_url)))

    def _exclude_tables(self) -> None:
        self._table_filter = self.pipeline.request("GET", SOURCE, "/config")[TABLE_FILTER]
        self.pipeline.patch(SOURCE, TABLE_FILTER, re.escape(f"{self.schema}.{marker.NAME}"))

    def _lose_log(self) -> None:
        if self.case.source != POSTGRES:
            self.source.execute("FLUSH BINARY LOGS")
        self._require(
            "the log to be released", self._drop_slot if self.case.source == POSTGRES else self._purge
        )

    def _drop_slot(self) -> bool:
        slot = "pg_replication_slots WHERE database = current_database()"
        self.source.execute(f"SELECT pg_terminate_backend(active_pid, 10000) FROM {slot}")
        try:
            self.source.execute(f"SELECT pg_drop_replication_slot(slot_name) FROM {slot}")
        except StatementError:
            # The source has reconnected first.
            return False
        return True

    def _purge(self) -> bool:
        """The server keeps a file until its readers are gone and its transactions are on disk."""
        newest = self.source.query("SHOW BINARY LOGS")[-1][0]
        self.source.execute(f"PURGE BINARY LOGS TO '{newest}'")
        return len(self.source.query("SHOW BINARY LOGS")) == 1

    def await_verdict(self) -> Verdict:
        """Nothing is written until the pipeline has recovered. It must then copy a later write too."""
        # Even if the copy lost nothing, recreated topics lack rows, and the sink cannot know how they ended.
        self._recover(since=self._struck_at, needs_fix=self.case.disaster is Action.RECREATE_TOPICS)
        self.execute(marker.LAST_WRITE)
        self._recover(since=time.monotonic())
        return self.await_copy(writes_marker=False)

    def dispute_damage(self) -> Verdict | None:
        """That check expects topics with their whole history."""
        return None

    def _recover(self, since: float, needs_fix: bool = False) -> None:
        """Follows the printed fixes until the copy is equal, and the pipeline is healthy and idle.

        A copy that differs silently at the first look counts as having done so from `since` on.
        """
        originals, deadline = read_all(self.source), self.environment.deadline
        started, silence, state = time.monotonic(), Unchanged(True, since), Unchanged()
        reasons: list[Reason] = []
        self._tried.clear()
        while True:
            # The verdicts are read last, so that they cannot predate the differences.
            differences = compare_tables(originals, self.target)
            earlier, reasons = reasons, self.pipeline.reasons()
            if reasons:
                self.publish_generated_columns(self.pipeline.status())
            codes = {(each.connector, each.code) for each in reasons}
            if codes != {(each.connector, each.code) for each in earlier}:
                self._note("\n".join(map(str, reasons)) or "both connectors are healthy")
            details = [
                *map(str, reasons),
                *map(str, differences[:8]),
                f"{len(differences)} differences in all",
            ]
            is_silent = bool(differences) and not reasons
            silent_seconds = silence.seconds(is_silent) * is_silent
            self.result.silent_seconds = max(self.result.silent_seconds, silent_seconds)
            if silent_seconds > MAX_SILENT_SECONDS:
                raise VerdictError(Verdict(Outcome.SILENT, [f"healthy for {silent_seconds:.0f} s", *details]))
            ends = self.environment.topics.end_offsets(self.topic_prefix)
            idle_seconds = state.seconds((ends, codes, len(differences)))
            if needs_fix and not self._tried:
                details.append("no fix was advised")
            elif not differences and not reasons and idle_seconds >= QUIET_SECONDS:
                if not (activity := self.activity(self.pipeline.status(), ends)):
                    return
                details.append(activity)
            is_fixing = self._tried and self._tried[-1][-1][0] != "verify"
            if idle_seconds >= (FIX_SECONDS if is_fixing else ADVICE_SECONDS) and self._respond(reasons):
                state = Unchanged()
            elif idle_seconds > deadline or time.monotonic() - started > 6 * deadline:
                raise VerdictError(Verdict(Outcome.STOPPED if reasons else Outcome.UNSTABLE, details))
            time.sleep(0.7)

    def _respond(self, reasons: list[Reason]) -> bool:
        """Returns whether there was anything left to try."""
        fixes = [fix for reason in reasons for fix in reason.alternatives() if fix not in self._tried]
        if fixes and self._distractions:
            self.take(self._distractions.pop())
        elif fixes:
            self._tried.append(fixes[0])
            for command in fixes[0]:
                self._run(command)
        return bool(fixes)

    def _run(self, command: Command) -> None:
        output = self.environment.cluster.kcctl(*command)
        outcome = f"failed: {output.stdout.strip()}" if output.returncode else "succeeded"
        self._note(f"kcctl {shlex.join(command)} {outcome}")
        self.result.steps[f"advised: kcctl {command[0]}"] += 1
        if command[0] == "resume":
            # The advice is to continue after the snapshot.
            self._await_topics()
            wait_until(lambda: not self.pipeline.table_read(), self.environment.deadline)
