"""Decides whether what a case ended with is acceptable."""

from dataclasses import dataclass, field
from enum import Enum

from tests.harness.comparison import Difference
from tests.harness.pipeline import SOURCE, UnitStatus
from tests.harness.search_client import simplified

from .cases import Case


class Outcome(Enum):
    EQUAL = "equal"
    # The case cannot be copied, and the status or the command says so.
    REPORTED = "reported"
    # The status or the command has an error, but the case can be copied or the error is about something else.
    STOPPED = "STOPPED"
    SILENT = "SILENT"
    # The copy is equal, but the source keeps reading tables or the sink does not catch up.
    UNSTABLE = "UNSTABLE"
    # `kcctl verify` fails, or contradicts the test's own comparison.
    DISPUTED = "DISPUTED"
    # Towpath made the observer's statement fail or wait, or delayed the source's shutdown.
    HARMFUL = "HARMFUL"
    # A hidden value has left the source.
    LEAKED = "LEAKED"
    # The test itself could not continue.
    ERROR = "ERROR"

    @property
    def passes(self) -> bool:
        return self in (Outcome.EQUAL, Outcome.REPORTED)


@dataclass
class Verdict:
    outcome: Outcome
    details: list[str] = field(default_factory=list)


class VerdictError(Exception):
    """Ends a case early."""

    def __init__(self, verdict: Verdict) -> None:
        self.verdict = verdict


def names(message: str, table: str) -> bool:
    return simplified(table) in simplified(message)


def is_justified(case: Case, message: str) -> bool:
    """Returns whether the error names a table that the case made impossible to copy."""
    partitioned = case.partitioned_before + case.partitioned_after
    if "partition" in message and any(names(message, table) for table in partitioned):
        return True
    return any(names(message, table) for table in case.unholdable_tables)


def judge_refusal(case: Case, output: str) -> Verdict:
    # A warning that names the table does not justify an error about something else.
    error = "\n".join(line for line in output.splitlines() if not line.startswith("warning:"))
    outcome = Outcome.REPORTED if is_justified(case, error) else Outcome.STOPPED
    return Verdict(outcome, [f"kcctl replicate failed: {output}"])


def judge(case: Case, status: list[UnitStatus], differences: list[Difference]) -> Verdict:
    """Judges a pipeline that is not stably equal."""
    details = [*map(str, status), *map(str, differences[:8]), f"{len(differences)} differences in all"]
    errors = [unit for unit in status if unit.has_error]
    if not errors:
        return Verdict(Outcome.SILENT if differences else Outcome.UNSTABLE, details)
    if not all(is_justified(case, unit.trace) for unit in errors):
        return Verdict(Outcome.STOPPED, details)
    # A running source withholds only the tables that it names, so the others must still be copied.
    if all(unit.side == SOURCE and unit.state == "RUNNING" for unit in errors):
        traces = " ".join(unit.trace for unit in errors)
        if not all(names(traces, difference.table) for difference in differences):
            return Verdict(Outcome.SILENT, details)
    return Verdict(Outcome.REPORTED, details)
