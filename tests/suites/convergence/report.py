"""Prints failed cases and the summary of a run."""

from collections import Counter
from pathlib import Path

from tests.harness.engines import ORDERED_TARGETS, SOURCES

from .observer.record import summarize
from .trial import Result
from .verdicts import Outcome

# Longer lines are shown whole only in the case's file.
LINE_LIMIT = 400


def describe(result: Result, logs: Path, options: str, with_script: bool) -> str:
    """Writes a case's verdict and script to a file, and returns the text to print."""
    case = result.case
    path = logs / f"seed-{case.seed}.txt"
    elapsed = f"{result.seconds:.0f} s and {result.kills} worker kills"
    inconclusive = result.verification.details if result.verification and result.is_inconclusive else []
    details = [*(result.observed.failures if result.observed else ()), *result.verdict.details]
    head = [
        (
            f"seed {case.seed}, {case.source} to {', '.join(case.targets)}:"
            f" {result.verdict.outcome.value} after {elapsed}"
        ),
        *(f"    {line}" for detail in details for line in detail.splitlines()),
        *(f"    {line}" for event in result.journal for line in event.splitlines()),
        *(f"    kcctl verify was inconclusive: {detail}" for detail in inconclusive),
        *(f"    rejected: {rejection}" for rejection in result.rejections),
    ]
    script = case.script().splitlines()
    path.write_text("\n".join([*head, "", *script, ""]))
    tail = [
        f"    details: {path}; the connectors in the logs there are {result.name}-*",
        f"    repeat it with: tests/run convergence{options} --only {case.seed}",
    ]
    lines = [*head, *(f"    {line}" for line in script if with_script), *tail]
    return "\n".join(line if len(line) <= LINE_LIMIT else f"{line[:LINE_LIMIT]}..." for line in lines)


def summary(results: list[Result], seconds: float) -> str:
    outcomes = Counter(
        (each.case.source, target, each.verdict.outcome) for each in results for target in each.case.targets
    )
    lines = [f"{'source':10}{'target':15}" + "".join(f"{outcome.value:>10}" for outcome in Outcome)]
    for source in SOURCES:
        for target in ORDERED_TARGETS:
            counts = [outcomes[source, target, outcome] for outcome in Outcome]
            if any(counts):
                lines.append(f"{source:10}{target:15}" + "".join(f"{count:10}" for count in counts))
    steps = sum((each.steps for each in results), Counter[str]())
    followed = sum((each.steps for each in results if each.verdict.outcome is Outcome.EQUAL), Counter[str]())
    lines += ["", f"{'step':45}{'runs':>10}{'in equal cases':>16}"]
    lines += [f"{kind:45}{count:10}{followed[kind]:16}" for kind, count in sorted(steps.items())]
    lines.append("")
    if observed := [each.observed for each in results if each.observed]:
        lines += [*summarize(observed), ""]
    for outcome in Outcome:
        seeds = sorted(each.case.seed for each in results if each.verdict.outcome is outcome)
        if seeds and not outcome.passes:
            lines.append(f"{outcome.value}: seeds {' '.join(map(str, seeds))}")
    # CI keeps only the end of the output.
    for failed in [each for each in results if not each.verdict.outcome.passes][:3]:
        lines += [f"    {failed.case.seed}: {detail[:LINE_LIMIT]}" for detail in failed.verdict.details[:6]]
    equal = [each for each in results if each.verdict.outcome is Outcome.EQUAL]
    if recovered := sorted(each.case.seed for each in equal if each.verdict.details):
        lines.append(f"equal after a failure and a restart: seeds {' '.join(map(str, recovered))}")
    if inconclusive := sorted(each.case.seed for each in equal if each.is_inconclusive):
        lines.append(f"equal, but kcctl verify was inconclusive: seeds {' '.join(map(str, inconclusive))}")
    if stops := sorted(each.case.seed for each in results if each.verdict.outcome is Outcome.REPORTED):
        lines.append(
            f"{len(stops)} cases ended in a stop that names its cause: seeds {' '.join(map(str, stops))}"
        )
    if disasters := [each for each in results if each.case.disaster]:
        worst = max(disasters, key=lambda each: each.silent_seconds)
        lines.append(
            f"after {len(disasters)} disasters, a differing copy was healthy for at most"
            f" {worst.silent_seconds:.1f} s (seed {worst.case.seed})"
        )
    if any(each.case.has_scans for each in results):
        restarted = sorted(each.case.seed for each in results if each.has_resumed is False)
        lines.append(
            f"{sum(bool(each.has_resumed) for each in results)} cases resumed a load after their fault;"
            f" it started over in seeds: {' '.join(map(str, restarted)) or 'none'}"
        )
    failures = sum(not each.verdict.outcome.passes for each in results)
    rejected, statements = (
        sum(len(each.rejections) for each in results),
        sum(each.statements for each in results),
    )
    lines.append(
        f"convergence: {len(results)} cases, {failures} failures, in {seconds:.0f} s;"
        f" the sources rejected {rejected} of {statements} statements"
    )
    return "\n".join(lines)
