"""Reads the command line, and chooses the stages that it asks for."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from . import build, nextest, processes, services
from .changes import Change, parse_change, run_changed
from .explore import explore, parse_exploration
from .programs import python_module, run_program
from .progress import Progress
from .selection import Selection, parse_selection
from .session import Session
from .suite_runner import SuiteRunner
from .suites import Suites, Table
from .usage import UsageError
from .workspace import read_targets

# The programs that are written in Python, and the options with which they need no build and no server.
PRINTING_OPTIONS = {
    "applications": {"--help", "--print"},
    "behavior": {"--help", "--print"},
    "convergence": {"--help", "--print"},
    "versions": {"--help", "--print"},
    "image": {"--help"},
    "kubernetes": {"--help"},
    "soak": {"--help"},
    "upgrade": {"--help"},
}
ROOT_NEEDED = {
    "image": "the image test needs root, for mounts and file owners",
    "cluster": "the fault runs need root, for network namespaces",
}


@dataclass(frozen=True)
class SuiteCommand:
    """A command that runs suites. Only these can be resumed."""

    arguments: Sequence[str]
    table: Table
    progress: Progress
    is_resumed: bool

    def run_named(self, session: Session) -> None:
        with self.progress.tracking(self.arguments, is_resumed=self.is_resumed):
            self._runner(session).run(self.arguments)

    def run_full(self, session: Session) -> None:
        with self.progress.tracking(self.arguments, is_resumed=self.is_resumed):
            session.stages.run("build all", build.all_targets)
            session.stages.run("lints", partial(processes.run, "tests/check"))
            self._runner(session).run(["default", *self.table.suite_names()])

    def run_changed(self, change: Change, session: Session) -> None:
        with self.progress.tracking(self.arguments, is_resumed=self.is_resumed):
            run_changed(change, session.stages, self._suites(), self._runner(session))

    def _suites(self) -> Suites:
        return Suites(self.table, read_targets())

    def _runner(self, session: Session) -> SuiteRunner:
        return SuiteRunner(session, self.progress, self._suites())


def run_one_program(words: Sequence[str], session: Session) -> None:
    has_own_programs = words[0] in PRINTING_OPTIONS and any("--programs" in word for word in words)
    if not has_own_programs:
        session.stages.run("build", build.programs)
    session.stages.run(words[0], partial(run_program, session, words))


def run_selection(selection: Selection, nextest_arguments: Sequence[str], session: Session) -> None:
    session.stages.run("build", partial(build.tests, selection))
    session.stages.run("tests", partial(nextest.run, session, selection, *nextest_arguments))


def arguments_to_resume(arguments: Sequence[str], progress: Progress) -> list[str]:
    if len(arguments) > 1:
        raise UsageError("--resume takes no arguments")

    unfinished = progress.unfinished_arguments()
    if not unfinished:
        raise UsageError(f"there is no unfinished run in {build.target_folder()}: start one with `tests/run`")
    return unfinished


def parse_command(arguments: Sequence[str], table: Table) -> Callable[[Session], None]:
    """Returns the work of a session. A command that needs no session replaces this process instead."""
    progress = Progress(Path(build.target_folder(), "gate"))
    is_resumed = arguments[0] == "--resume"
    if is_resumed:
        arguments = arguments_to_resume(arguments, progress)
    name, *rest = arguments

    suite_command = SuiteCommand(arguments, table, progress, is_resumed)
    # After `versions`, words such as `postgres` name servers.
    if name != "versions" and set(arguments) <= {"default", "unit", *table.suite_names()}:
        return suite_command.run_named
    if name == "changed":
        return partial(suite_command.run_changed, parse_change(rest))
    if name == "full":
        if rest:
            raise UsageError("`full` takes no arguments")
        return suite_command.run_full

    if name == "simulation":
        # Optimized, because building it takes less time than that saves.
        cargo = ["cargo", "run", "--profile", "dist", "--locked", "--quiet"]
        processes.replace_process(*cargo, "--package", "towpath-simulation", "--", *rest)
    if PRINTING_OPTIONS.get(name, set()).intersection(rest):
        processes.replace_process(*services.PYTHON_MODULE, python_module(name), *rest)
    if name in ROOT_NEEDED and not processes.is_root():
        raise UsageError(ROOT_NEEDED[name])
    if name in ("oracle", "cluster", *PRINTING_OPTIONS):
        return partial(run_one_program, arguments)

    if name == "explore":
        return partial(explore, parse_exploration(rest))
    return partial(run_selection, *parse_selection(arguments, read_targets()))
