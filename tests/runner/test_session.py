"""Tests that a run stops its servers however it ends, and that `--resume` knows its progress."""

import io
import os
import unittest
from contextlib import ExitStack, redirect_stderr, redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory

from . import processes, services
from .processes import RunError
from .progress import Progress
from .session import Session, run_session


class SessionTest(unittest.TestCase):
    """Runs in a folder whose tests/services only appends its arguments to the file `calls`."""

    def setUp(self) -> None:
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.root = Path(stack.enter_context(TemporaryDirectory()))
        stack.callback(os.chdir, Path.cwd())
        os.chdir(self.root)

        script = Path(services.SERVICES)
        script.parent.mkdir()
        script.write_text('#!/bin/sh\necho "$*" >>calls\n')
        script.chmod(0o755)

        self.output = io.StringIO()
        stack.enter_context(redirect_stdout(self.output))
        stack.enter_context(redirect_stderr(self.output))
        folders = dict.fromkeys(["TMPDIR", "TOWPATH_CACHE", "CARGO_TARGET_DIR"], str(self.root))
        stack.enter_context(processes.environment(CI="", **folders))

    def assert_cleaned_up_after(self, *calls: str) -> None:
        self.assertEqual(Path("calls").read_text().splitlines(), [*calls, "down"])
        self.assertEqual(list(self.root.glob("towpath-run-*")), [])

    def test_failed_stage_ends_the_run_and_keeps_the_logs(self) -> None:
        def work(session: Session) -> None:
            (services.folder() / "kafka").mkdir()
            (services.folder() / "kafka/log").write_text("the cause")
            session.stages.run("first", lambda: False)
            services.start("late")

        self.assertEqual(run_session(work), 1)
        self.assert_cleaned_up_after()
        self.assertEqual(Path("server-logs/kafka.log").read_text(), "the cause")
        self.assertTrue(self.output.getvalue().endswith('error: the stage "first" failed\n'))

    def test_signal_lets_the_current_program_end_before_the_servers_stop(self) -> None:
        def work(_session: Session) -> None:
            processes.run("sh", "-c", "kill -TERM $PPID && tests/services up kafka")
            services.start("late")

        self.assertEqual(run_session(work), 1)
        self.assert_cleaned_up_after("up kafka")
        self.assertIn("error: the run was interrupted", self.output.getvalue())

    def test_fault_of_the_runner_also_stops_the_servers(self) -> None:
        def work(_session: Session) -> None:
            raise KeyError

        with self.assertRaises(KeyError):
            run_session(work)
        self.assert_cleaned_up_after()

    def test_skipped_test_fails_the_run_only_in_ci(self) -> None:
        for ci, code in [("", 0), ("true", 1)]:
            with processes.environment(CI=ci):
                self.assertEqual(run_session(lambda _: services.note_not_run("the oracle")), code)

    def test_run_cleans_up_after_a_killed_run_but_not_after_a_live_one(self) -> None:
        for name, owner in [("killed", 0), ("live", os.getpid())]:
            Path(f"towpath-run-{name}").mkdir()
            Path(f"towpath-run-{name}/owner").write_text(f"{owner}\n")

        self.assertEqual(run_session(lambda _: None), 0)
        self.assertEqual([path.name for path in self.root.glob("towpath-run-*")], ["towpath-run-live"])
        self.assertEqual(Path("calls").read_text().split(), ["down", "down"])

    def test_only_a_resumed_run_keeps_the_passed_steps(self) -> None:
        progress = Progress(Path("gate"))
        with self.assertRaisesRegex(RunError, "--resume"), progress.tracking(["a", "b"], is_resumed=False):
            progress.mark_passed("oracle --seed 12")
            raise RunError
        self.assertEqual(progress.unfinished_arguments(), ["a", "b"])

        with progress.tracking(["a", "b"], is_resumed=True):
            self.assertTrue(progress.has_passed("oracle --seed 12"))
            self.assertFalse(progress.has_passed("oracle --seed 1"))
        self.assertIsNone(progress.unfinished_arguments())

        with progress.tracking(["a", "b"], is_resumed=False):
            self.assertFalse(progress.has_passed("oracle --seed 12"))
