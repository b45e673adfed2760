"""Builds and runs the suites of tests/suites.ini."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from . import build, nextest, services
from .downloads import downloading
from .programs import run_program
from .progress import Progress
from .session import Session
from .suites import Plan, Suites


class SuiteRunner:
    """Runs each test once: it skips the tests of earlier suites, and what passed before `--resume`."""

    def __init__(self, session: Session, progress: Progress, suites: Suites) -> None:
        self._session = session
        self._progress = progress
        self._suites = suites
        self._done: list[str] = []

    def mark_done(self, names: Sequence[str]) -> None:
        self._done += names

    def run(self, names: Sequence[str]) -> None:
        """Runs suites together, so that their tests share the cores and the servers."""
        session = self._session
        plan = self._suites.plan(names, self._done)
        print("\nsuites:", *names)

        with downloading(["nextest", *plan.downloads], session.folder / "downloads.log") as downloads:
            session.stages.run("build", partial(build_plan, plan))
            session.stages.run("downloads", downloads.wait)
        self._progress.track_not_run(services.folder() / "not-run")

        if plan.filterset:
            recordings = self._progress.recordings(plan.filterset)
            run_tests = partial(nextest.run_remaining, session, plan.selection, plan.filterset, recordings)
            self._run_unless_passed("tests", plan.filterset, run_tests)
            # The behavior test uses the servers that are running. The other stages expect new ones.
            if plan.runs[:1] != ["behavior"]:
                services.stop_all()

        for line in plan.runs:
            words = line.split()
            self._run_unless_passed(words[0], line, partial(run_program, session, words))

        services.stop_all()
        self.mark_done(names)

    def _run_unless_passed(self, stage: str, key: str, step: Callable[[], bool]) -> None:
        if self._progress.has_passed(key):
            self._session.stages.record(stage, "skipped", "passed before --resume")
        else:
            self._session.stages.run(stage, step)
            self._progress.mark_passed(key)


def build_plan(plan: Plan) -> bool:
    if plan.selection.cargo_options and not build.tests(plan.selection):
        return False
    return not plan.runs or build.programs()
