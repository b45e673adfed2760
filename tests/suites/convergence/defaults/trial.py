"""Runs a case with default settings. The target must equal the source, or a connector must name the cause."""

import time
from contextlib import ExitStack, closing

from tests.harness.advice import Command, Reason
from tests.harness.comparison import Difference, compare_tables, connect_sql, read_all
from tests.harness.json_http import HttpError, request
from tests.harness.pipeline import SINK, SOURCE
from tests.harness.tables import Contents, TableName
from tests.harness.waiting import Unchanged, wait_until

from ..cases import Action, Change
from ..trial import QUIET_SECONDS, REPORT_SECONDS, Environment, Result, Trial
from ..verdicts import Outcome, Verdict, VerdictError, names
from .application import ORDERS, SECRET
from .cases import TRUNCATED, UNCOMMITTED, DefaultsCase
from .connectors import JSON_SCHEMA, TABLES, Addresses

REGISTRY = "apicurio"
# Longer than the JDBC source's default `poll.interval.ms`.
POLL_SECONDS = 6.0
REJECTED_SCHEMA = "conflicts with an earlier version"


class DefaultsTrial(Trial):
    case: DefaultsCase

    def __init__(self, environment: Environment, result: Result, cleanup: ExitStack) -> None:
        super().__init__(environment, result, cleanup)
        addresses = environment.servers.addresses
        self._at = Addresses(
            prefix=f"{result.name}_copy",
            schema=self.schema,
            source_url=self.source_url,
            target_url=self.target_url,
            kafka=addresses["KAFKA_BOOTSTRAP"],
            registry=addresses["SCHEMA_REGISTRY_URL"],
        )
        self.topic_prefix = self._at.topic("")
        self._second_session = cleanup.enter_context(closing(connect_sql(self.source_url)))
        # The stops whose advice has been followed.
        self._repaired: list[str] = []

    def run(self) -> Verdict:
        for statement in self.case.setup:
            self.execute(statement)
        if self.case.target_setup:
            self.environment.servers.execute(self.case.target, self._at.prefix, *self.case.target_setup)
        for table in TABLES:
            self.environment.topics.create(self._at.topic(table), self.case.partitions)

        self._create(SOURCE, self.case.connectors.source_config(self._at))
        self._create(SINK, self.case.connectors.sink_config(self._at))
        for step in self.case.steps:
            self.take(step)

        verdict = self._await_verdict(self.case.causes)
        if verdict.outcome is Outcome.REPORTED and TRUNCATED in self.case.causes:
            self._apply_truncation()
            verdict = self._await_verdict(causes=())
        return Verdict(verdict.outcome, verdict.details + self._repaired)

    def _apply_truncation(self) -> None:
        for reason in self.pipeline.reasons():
            self._repaired.append(str(reason))
            for command in next(iter(reason.alternatives()), []):
                self._repair_truncation(command)

    def _repair_truncation(self, command: Command) -> None:
        kcctl = self.environment.cluster.kcctl
        self.result.journal.append(kcctl(*command).stdout)

        # The advice for a sink that a foreign key keeps from catching up.
        if self.case.target_setup and "did not catch up" in self.result.journal[-1]:
            self.environment.servers.execute(self.case.target, self._at.prefix, f"DELETE FROM {ORDERS}")
            self.result.journal.append(kcctl(*command).stdout)

    def _relax_registry(self, reasons: list[Reason]) -> None:
        """Follows the advice for a rejected JSON Schema, for which any added column is incompatible."""
        rejections = [str(reason) for reason in reasons if REJECTED_SCHEMA in reason.message]
        if self.case.connectors.converter != JSON_SCHEMA or not rejections or self._repaired:
            return

        self._repaired += rejections
        for table in TABLES:
            url = f"{self._at.registry}/config/{self._at.topic(table)}-value"
            request("PUT", url, {"compatibility": "NONE"})
        self.take(Action.RESTART_SOURCE)

    def execute(self, statement: str) -> None:
        """The source must accept every statement, or the case would not test what it says."""
        self.result.statements += 1
        self.source.execute(statement)

    def _create(self, side: str, config: dict[str, str]) -> None:
        try:
            self.pipeline.request("PUT", side, "/config", config)
        except HttpError as error:
            raise VerdictError(Verdict(Outcome.STOPPED, [f"the {side} was refused: {error}"])) from error

    def take(self, step: Change | Action) -> None:
        topics = self.environment.topics
        if isinstance(step, Change):
            self.result.journal.append(step.kind)

        if isinstance(step, Change) and step.kind == UNCOMMITTED:
            self._second_session.execute("; ".join(["BEGIN", *step.statements]))
        elif step is Action.COMMIT_LATE:
            self._second_session.execute("COMMIT")
        elif step is Action.AWAIT_EQUAL:
            self._await_equal()
        elif step is Action.AWAIT_TOPICS:
            self._await_topics()
        elif step is Action.ADD_PARTITIONS:
            topics.add_partitions(self.topic_prefix, 2)
        elif step is Action.RECREATE_TOPICS:
            topics.recreate(self.topic_prefix)
        elif step is Action.ABORT_REPLAY:
            topics.replay_oldest_and_abort(self.topic_prefix)
        else:
            super().take(step)

    def _await_topics(self) -> None:
        quiet_seconds = POLL_SECONDS if self.case.connectors.capture.is_polled else 2 * QUIET_SECONDS
        ends = Unchanged()

        def is_quiet() -> bool:
            return ends.seconds(self.environment.topics.end_offsets(self.topic_prefix)) >= quiet_seconds

        wait_until(is_quiet, self.environment.deadline)

    def _await_equal(self) -> None:
        verdict = self._await_verdict(causes=())
        if verdict.outcome is not Outcome.EQUAL:
            raise VerdictError(verdict)

    def _await_verdict(self, causes: tuple[str, ...]) -> Verdict:
        originals = self._originals()
        verdicts = Unchanged()
        progress = Unchanged()
        end = time.monotonic() + 4 * self.environment.deadline

        while True:
            differences = compare_tables(originals, self.target)
            reasons = self.pipeline.reasons()
            self._relax_registry(reasons)
            verdict = judge(differences, reasons, causes)

            stable_seconds = verdicts.seconds(verdict.outcome)
            idle_seconds = progress.seconds(differences)
            is_settled = verdict.outcome.passes and stable_seconds >= settling_seconds(verdict.outcome)
            if is_settled or idle_seconds > self.environment.deadline or time.monotonic() > end:
                return self._leak() or verdict
            time.sleep(QUIET_SECONDS)

    def _originals(self) -> dict[TableName, Contents]:
        originals = read_all(self.source)
        for contents in originals.values():
            columns = (contents.columns or {}).items()
            contents.columns = {name: column for name, column in columns if name not in self.case.uncompared}
        return originals

    def _leak(self) -> Verdict | None:
        """No health reason excuses a hidden value in a topic."""
        if not self.case.connectors.hiding_key:
            return None
        records = self.environment.topics.records(self.topic_prefix)
        topics = sorted({record.topic for record in records if SECRET.encode() in (record.value or b"")})
        return Verdict(Outcome.SILENT, [f"hidden values are in {', '.join(topics)}"]) if topics else None


def settling_seconds(outcome: Outcome) -> float:
    return QUIET_SECONDS if outcome is Outcome.EQUAL else REPORT_SECONDS


def judge(differences: list[Difference], reasons: list[Reason], causes: tuple[str, ...]) -> Verdict:
    details = [*map(str, reasons), *map(str, differences[:8])]
    if not reasons:
        return Verdict(Outcome.SILENT, details) if differences else Verdict(Outcome.EQUAL)

    naming = [reason for reason in reasons if any(cause in reason.message.lower() for cause in causes)]
    if not naming:
        return Verdict(Outcome.STOPPED, details)

    # A failed task stops every table. Any other reason excuses only the tables that it names.
    has_failed = any(reason.code == "failed" for reason in naming)
    messages = " ".join(reason.message for reason in reasons)
    is_explained = has_failed or all(names(messages, difference.table) for difference in differences)
    return Verdict(Outcome.REPORTED if is_explained else Outcome.SILENT, details)
