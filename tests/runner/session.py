"""One invocation of tests/run: its folder for servers, its clean-up, and the summary at its end."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from . import build, junit, processes, services
from .processes import RunError
from .stages import Stages

REPORT = Path("target/nextest/default/junit.xml")


class Session:
    """The folder's file `owner` names this process, so that a later run can clean up after a killed one."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.stages = Stages()
        self._reports: list[Path] = []

    def keep_report(self) -> None:
        """Renames nextest's report, which the next stage would overwrite. An earlier run's is ignored."""
        if REPORT.exists() and REPORT.stat().st_mtime_ns > (self.folder / "owner").stat().st_mtime_ns:
            prefix = f"{self.stages.suite}-" if self.stages.suite else ""
            self._reports.append(REPORT.replace(REPORT.with_name(f"junit-{prefix}{len(self._reports)}.xml")))

    def print_summary(self) -> None:
        if self._reports:
            results = [result for report in self._reports for result in junit.read_results(report)]
            print(*junit.summarize(results), sep="\n")
        print("", *self.stages.table(), sep="\n")


def temporary_folder() -> str:
    return os.environ.get("TMPDIR") or "/tmp"


def sweep() -> None:
    """Stops the servers of this user's runs that were killed before they could stop them."""
    for owner in sorted(Path(temporary_folder()).glob("towpath-run-*/owner")):
        try:
            is_abandoned = (
                owner.stat().st_uid == os.geteuid() and not Path("/proc", owner.read_text().strip()).is_dir()
            )
        except OSError:
            # The run has just ended, or belongs to another user.
            continue

        if is_abandoned:
            print(f"stopping the servers of an earlier run that was killed: {owner.parent}")
            with processes.environment(TOWPATH_SERVICES_DIR=str(owner.parent / "services")):
                processes.run(services.SERVICES, "down")
            shutil.rmtree(owner.parent, ignore_errors=True)


def create_folder() -> Path:
    # `mktemp` gives a shorter name than `tempfile`, and the servers' socket paths have a length limit.
    name = processes.output("mktemp", "-d", f"{temporary_folder()}/towpath-run-XXXXXX")
    if name is None:
        raise RunError("the run's folder cannot be created: set TMPDIR to a writable folder")

    folder = Path(name)
    # Some servers run as another user.
    folder.chmod(0o711)
    (folder / "owner").write_text(f"{os.getpid()}\n")
    (folder / "services/installed").mkdir(parents=True)
    os.environ["TOWPATH_SERVICES_DIR"] = str(folder / "services")

    user_cache = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    os.environ["TOWPATH_CACHE"] = os.environ.get("TOWPATH_CACHE") or f"{user_cache}/towpath"
    Path(os.environ["TOWPATH_CACHE"]).mkdir(parents=True, exist_ok=True)
    return folder


def run_session(work: Callable[[Session], None]) -> int:
    """Does the work, and stops the servers however it ends. Returns the exit code."""
    sweep()
    session = Session(create_folder())
    failure: str | None = "the runner itself failed"
    try:
        with processes.deferred_signals():
            work(session)
            processes.raise_if_interrupted()
        failure = None
    except RunError as error:
        failure = str(error)
    finally:
        not_run = clean_up(session, keeps_logs=failure is not None)

    session.print_summary()
    if not_run:
        print(*not_run, sep="\n")
        print("the number of passed tests includes those that ended early because they could not run")
        if os.environ.get("CI"):
            failure = failure or "CI is set, so everything must run"

    if failure:
        print(f"error: {failure}", file=sys.stderr)
    return 1 if failure else 0


def clean_up(session: Session, *, keeps_logs: bool) -> list[str]:
    """Returns the notes about tests that could not run, which are deleted with the folder."""
    try:
        if keeps_logs:
            services.keep_logs(f"{build.target_folder()}/server-logs")
    except OSError as error:
        print(f"the servers' logs cannot be kept: {error}", file=sys.stderr)
    finally:
        services.stop_all()

    not_run = services.read_not_run()
    shutil.rmtree(session.folder, ignore_errors=True)
    return not_run
