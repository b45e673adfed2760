"""Runs test executables with cargo-nextest."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from . import build, processes, services, shell
from .selection import Selection
from .session import Session

# nextest's exit code when a test has failed.
TESTS_FAILED = 100
# Most tests with servers wait more than they compute.
THREADS_PER_CORE = 3


def exit_code(session: Session, selection: Selection, *arguments: str) -> int:
    has_kerberos_tests = selection.includes("tests/e2e") or selection.includes("data-plane/log/kafka")
    if has_kerberos_tests and not shell.call("has_kerberos"):
        services.note_not_run(
            "the Kerberos tests, which need Debian's libsasl2-dev and libsasl2-modules-gssapi-mit"
        )

    threads = os.environ.get("NEXTEST_TEST_THREADS") or str(THREADS_PER_CORE * count_cores())
    command = [services.SERVICES, "nextest-tool", "run", "--config-file", "tests/nextest.toml"]
    with processes.environment(NEXTEST_TEST_THREADS=threads):
        code = processes.exit_code(*command, *build.options().split(), *selection.cargo_options, *arguments)

    session.keep_report()
    return code


def count_cores() -> int:
    # Unlike Python, `nproc` honors OMP_NUM_THREADS and, in recent versions, a container's quota.
    return int(processes.output("nproc") or 1)


def run(session: Session, selection: Selection, *arguments: str) -> bool:
    return exit_code(session, selection, *arguments) == 0


def run_remaining(session: Session, selection: Selection, filterset: str, recordings: Path) -> bool:
    """Runs the tests that failed, did not finish or are new since the last recording; all without one."""
    settings = recordings.with_name("nextest.toml")
    settings.write_text("experimental.record=true\nrecord.enabled=true\n")
    arguments = ["--user-config-file", str(settings), "--filterset", filterset]

    with processes.environment(NEXTEST_STATE_DIR=str(recordings)):
        if recordings.is_dir():
            code = exit_code(session, selection, *arguments, "--rerun", "latest")
            if code in (0, TESTS_FAILED):
                return code == 0
            print(
                "running all tests, because the last recording is incomplete "
                "or names tests that no longer exist"
            )
            shutil.rmtree(recordings)
        return run(session, selection, *arguments)
