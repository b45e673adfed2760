"""Runs a hiding case, which passes only if the marker stays in the source, and the copy ends equal."""

import hashlib
import re
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from typing import Any

from tests.harness.engines import POSTGRES
from tests.harness.json_http import HttpError
from tests.harness.ordered.targets import OWN_PREFIX, new_target
from tests.harness.pipeline import SINK
from tests.harness.tables import Contents, DocumentValue, ReadError, Row, TableName
from tests.harness.waiting import wait_until

from ..cases import Action, Change
from ..trial import Environment, Result, Trial
from ..verdicts import Outcome, Verdict, VerdictError
from . import cases
from .cases import HidingCase, Operation
from .model import (
    ALLOW,
    DRAFT,
    EXCLUDE,
    HASH,
    KEPT_CHARACTERS,
    LABEL,
    SALT,
    STARS,
    TICKS,
    TRUNCATE,
    VISIBLE,
    Rules,
    Table,
    marker_of,
)
from .operators import KafkaOperator, LocalOperator, Operator, ReplicateProcess

ADVISED_COLUMNS = re.compile(r"hide\s+`([^`]+)`\s+with")
FORGOTTEN_RULE = re.compile(r"the\s+earlier\s+(pipeline|copy\s+of\s+table)")
MASKS: dict[str | None, Callable[[str], str]] = {
    None: str,
    STARS: lambda _: "*" * 8,
    HASH: lambda value: hashlib.sha256(f"{SALT}{value}".encode()).hexdigest(),
    TRUNCATE: lambda value: value[:KEPT_CHARACTERS],
}


def texts(row: Row) -> dict[str, str]:
    """Omits nulls, as a document does."""
    values = {name: each.value if isinstance(each, DocumentValue) else each for name, each in row.items()}
    return {
        name: value.decode() if isinstance(value, bytes) else str(value)
        for name, value in values.items()
        if value is not None and not name.startswith(OWN_PREFIX)
    }


class HidingTrial(Trial):
    case: HidingCase

    def __init__(self, environment: Environment, result: Result, cleanup: ExitStack) -> None:
        super().__init__(environment, result, cleanup)
        ends = self.pipeline, self.source_url, self.target_url
        is_local = isinstance(environment.cluster, ReplicateProcess)
        self._operator: Operator = (
            LocalOperator(*ends) if is_local else KafkaOperator(*ends, environment.topics)
        )
        if is_local:
            cleanup.callback(self._operator.stop)
        self._copy = new_target(self.case.target, self.target_url, SINK)
        self._marker = marker_of(self.case.seed)
        self._rules = self.case.rules
        # The qualified names of the columns that Towpath has suspected, although they have no marker.
        self._allowed: set[str] = set()
        self._ticks = 0

    def run(self) -> Verdict:
        for statement in self.case.setup:
            self.source.execute(statement)
        self._accept(self._operator.create(self._rules))
        for step in self.case.steps:
            self.take(step)
        self._search_stream()
        return Verdict(Outcome.EQUAL)

    def execute(self, statement: str) -> None:
        """The model is valid only if the source accepts every statement."""
        super().execute(statement)
        assert not self.result.rejections, self.result.rejections

    def take(self, step: Change | Action) -> None:
        if not isinstance(step, Operation):
            super().take(step)
            return

        self.result.steps[step.kind] += 1
        match step.kind:
            case cases.STOP:
                self._operator.stop()
            case cases.START:
                self._accept(self._operator.start(self._rules))
            case cases.SETTLE:
                self._settle(step)
            case cases.LOSE_STATE:
                self._search_stream()
                self._operator.lose_state()
            case cases.FORGET:
                self._forget(step)
            case cases.ADOPT:
                self._adopt(step)
                self._converge(step)
            case cases.FIX:
                self._change(step)
                self._converge(step)
            case _:
                self._change(step)
                self._settle(step)

    def _accept(self, refusal: str | None) -> None:
        if refusal is not None:
            raise VerdictError(Verdict(Outcome.STOPPED, [f"the command failed: {refusal}"]))

    def _with_allowed(self, step: Operation) -> Rules:
        copied = (table for table in step.tables if table.name not in step.rules.excluded)
        self._allowed &= {f"{self.schema}.{table.name}.{name}" for table in copied for name in table.names()}
        return replace(step.rules, columns=step.rules.columns | dict.fromkeys(sorted(self._allowed), ALLOW))

    def _change(self, step: Operation) -> None:
        earlier, self._rules = self._rules, self._with_allowed(step)
        if self._rules != earlier:
            self._accept(self._operator.change(earlier, self._rules))

    def _allow_advised(self, advice: str, step: Operation) -> bool:
        """Allows the advised columns that need no other rule, and returns whether there are new ones."""
        advised = {name for names in ADVISED_COLUMNS.findall(advice) for name in names.split(",")}
        known = set(self._allowed)
        for table in step.tables:
            prefix = f"{self.schema}.{table.name}."
            hidden = {each.name for each in table.columns if table.is_derived(each)}
            hidden |= {each.name for each in table.columns if each.rule not in (None, TRUNCATE)}
            harmless = {prefix + name for name in table.names() if name not in hidden}
            self._allowed |= harmless if f"{prefix}*" in advised else harmless & advised
        if added := sorted(self._allowed - known):
            self.result.steps["advised: allow a column"] += 1
            self.result.journal.append(f"allowed {', '.join(added)}")
        return bool(added)

    def _forget(self, step: Operation) -> None:
        refusal = self._operator.create(self._with_allowed(step))
        if refusal is None:
            raise VerdictError(Verdict(Outcome.LEAKED, ["the copy was adopted without a rule that it needs"]))
        if not FORGOTTEN_RULE.search(refusal):
            self._accept(refusal)

    def _adopt(self, step: Operation) -> None:
        while True:
            self._rules = self._with_allowed(step)
            refusal = self._operator.create(self._rules)
            if refusal is None or not self._allow_advised(refusal, step):
                return self._accept(refusal)

    def _await(self, find_obstacle: Callable[[], str | None]) -> None:
        last: list[str | None] = [None]

        def is_reached() -> bool:
            self.environment.cluster.check_running()
            try:
                last[0] = find_obstacle()
            except (ReadError, HttpError) as error:
                last[0] = str(error)
            return last[0] is None

        if not wait_until(is_reached, self.environment.deadline):
            reasons = self.pipeline.reasons()
            outcome = Outcome.STOPPED if reasons else Outcome.SILENT
            raise VerdictError(Verdict(outcome, [str(last[0]), *map(str, reasons)]))

    def _settle(self, step: Operation) -> list[dict[str, Any]]:
        """Waits until the rules apply, and each table is copied or parked. Returns the parked tables."""
        self._ticks += 1
        self.execute(f"INSERT INTO {TICKS} VALUES ({self._ticks}, '{VISIBLE}')")
        label = MASKS[self._rules.columns.get(f"{TICKS}.{LABEL}")](VISIBLE)
        tick, now_ms = {"id": str(self._ticks), LABEL: label}, time.time() * 1000
        selected = {TICKS, *(table.name for table in step.tables)} - self._rules.excluded
        tables: list[dict[str, Any]] = []

        def find_obstacle() -> str | None:
            status = self.pipeline.cluster.request("GET", f"/connectors/{self.pipeline.name}-{SINK}/copy")
            tables[:] = [each for each in status["tables"] if each["state"] != "RELEASED"]
            settled = [
                each["name"].partition(".")[2] for each in tables if each["state"] in ("LIVE", "PARKED")
            ]
            is_current = status["has_all_tables"] and float(status.get("source_time_ms") or 0) >= now_ms
            if not is_current or len(settled) != len(tables) or set(settled) != selected:
                return f"expected {sorted(selected)} to be current, but the status is {status}"
            copies = self._copy.read()
            self._search(f"the {self.case.target} target", [repr(copies).encode()])
            ticks = copies.get(self._copy.copy_name(None, TICKS), Contents([]))
            return None if tick in map(texts, ticks.rows) else f"the copy lacks the row {tick}"

        self._await(find_obstacle)
        return [each for each in tables if each["state"] == "PARKED"]

    def _converge(self, step: Operation) -> None:
        """Every secret has a rule by now, so a table stays parked only for columns that can be allowed."""

        def find_obstacle() -> str | None:
            if parked := self._settle(step):
                if self._allow_advised(" ".join(each.get("fix") or "" for each in parked), step):
                    self._change(step)
                return f"these tables are parked: {parked}"
            copies = self._copy.read()
            copied = (table for table in step.tables if not table.is_secret)
            return next(filter(None, (self._compare(table, copies) for table in copied)), None)

        self._await(find_obstacle)

    def _compare(self, table: Table, copies: dict[str, Contents]) -> str | None:
        rules = {each.name: EXCLUDE if table.is_derived(each) else each.rule for each in table.columns}
        # PostgreSQL does not log generated columns, so only a PostgreSQL target has them.
        is_logged = self.case.source != POSTGRES or self.case.target == POSTGRES
        omitted = [each.name for each in table.columns if each.input and not is_logged]
        expected = []
        for row in map(texts, self.source.read(TableName(self.schema, table.name)).rows):
            if row.get(table.state or "") != DRAFT:
                kept = (name for name in row if rules.get(name) != EXCLUDE and name not in omitted)
                expected.append({name: MASKS[rules.get(name)](row[name]) for name in kept})

        if (copy := copies.get(self._copy.copy_name(None, table.name))) is None:
            return f"table {table.name} has no copy"
        found = [texts(row) for row in copy.rows]
        missing, extra = (
            [row for row in expected if row not in found],
            [r for r in found if r not in expected],
        )
        if missing or extra or len(found) != len(expected):
            return f"the copy of table {table.name} lacks {missing[:2]}, and has {extra[:2]}"
        return None

    def _search_stream(self) -> None:
        """Stops the source, and searches all that the pipeline has written since it was created."""
        self._operator.stop()
        stream = self._operator.read_stream()
        assert any(VISIBLE.encode() in each for each in stream), "the search cannot read the stream's values"
        self._search("the stream or the data directory", stream)
        for log in self.environment.cluster.worker_logs()[0].parent.glob("*.log"):
            self._search(str(log), [log.read_bytes()])

    def _search(self, place: str, contents: list[bytes]) -> None:
        for content in contents:
            if (start := content.lower().find(self._marker.encode())) >= 0:
                excerpt = content[max(0, start - 200) : start + 60]
                raise VerdictError(Verdict(Outcome.LEAKED, [f"{place} has the marker: {excerpt!r}"]))
