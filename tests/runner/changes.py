"""`tests/run changed`: runs the crates and suites that the changes since a commit touch."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass

from . import processes
from .processes import RunError
from .stages import Stages
from .suite_runner import SuiteRunner
from .suites import Suites
from .usage import UsageError, parse_minutes


@dataclass(frozen=True)
class Change:
    # `None` if the clone is too shallow for the default base.
    base: str | None
    skips_default: bool
    minutes: int | None


def parse_change(arguments: Sequence[str]) -> Change:
    base = None
    skips_default = False
    minutes = None

    words = iter(arguments)
    for word in words:
        if word == "--after-default":
            skips_default = True
        elif word == "--minutes":
            minutes = parse_minutes(next(words, ""))
        elif base:
            raise UsageError(f'`changed` takes one base, and "{word}" is a second')
        else:
            base = processes.output("git", "merge-base", "--", word, "HEAD", stderr=subprocess.DEVNULL)
            if not base:
                raise UsageError(
                    f'"{word}" is not in this clone\'s history: '
                    "name a commit or a branch, such as origin/main"
                )

    base = base or processes.output("git", "rev-parse", "--quiet", "--verify", "HEAD~40")
    return Change(base, skips_default, minutes)


def changed_suites(base: str | None, suites: Suites) -> list[str]:
    if not base:
        print("selecting every suite, because this clone has fewer than 40 earlier commits", file=sys.stderr)
        return ["unit", *suites.selectable]

    changed = processes.output("git", "diff", "--name-only", "--no-renames", base, "--")
    untracked = processes.output("git", "ls-files", "--others", "--exclude-standard")
    if changed is None or untracked is None:
        raise RunError("the changed files cannot be listed")
    return suites.for_change([*changed.splitlines(), *untracked.splitlines()])


def run_changed(change: Change, stages: Stages, suites: Suites, runner: SuiteRunner) -> None:
    """Runs one suite after another, so that the likeliest failure is first and a limit can omit the rest."""
    selected = changed_suites(change.base, suites)
    print("selected:", " ".join(selected) or "nothing")
    if change.skips_default:
        runner.mark_done(["default"])

    units = [suite for suite in selected if suite.startswith("unit")]
    if units:
        with stages.of_suite("unit"):
            runner.run(units)

    omitted = []
    for suite in (suite for suite in selected if suite not in units):
        if change.minutes is not None and stages.elapsed_seconds >= change.minutes * 60:
            omitted.append(suite)
        else:
            with stages.of_suite(suite):
                runner.run([suite])

    if omitted:
        stages.record("out of time", "not run", " ".join(omitted))
