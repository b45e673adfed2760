"""Failed checks, and what the command lines of the soak, upgrade, behavior and application tests share."""

import argparse
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

from .json_http import HttpError
from .waiting import wait_until

DEADLINE = 120
COMMAND_TIMEOUT = 120


class CheckError(Exception):
    """Towpath did not behave as the test expects."""


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise CheckError(f"{what}: expected {expected}, but found {actual}")


def eventually[T](what: str, probe: Callable[[], T], seconds: int = DEADLINE) -> T:
    """Returns the first true result of `probe`, which may fail until then."""
    results: list[T] = []
    last_error = ""

    def has_result() -> bool:
        nonlocal last_error
        try:
            if result := probe():
                results.append(result)
        except (HttpError, CheckError) as error:
            last_error = f"; the last error was: {error}"
        return bool(results)

    if not wait_until(has_result, seconds):
        raise CheckError(f"waited {seconds} s for {what}{last_error}")
    return results[0]


def eventually_equal(what: str, probe: Callable[[], object], expected: object) -> None:
    def is_equal() -> bool:
        expect(what, probe(), expected)
        return True

    eventually(what, is_equal)


def run_program(program: Path | str, *arguments: str) -> str:
    """Returns the standard output of a program that must succeed."""
    command = [str(program), *arguments]
    result = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_TIMEOUT, check=False)
    if result.returncode:
        output = result.stdout + result.stderr
        raise CheckError(f"`{' '.join(command)}` exited with {result.returncode}: {output}")
    return result.stdout


def run_test(
    name: str, parser: argparse.ArgumentParser, test: Callable[[argparse.Namespace, Path], None]
) -> NoReturn:
    """Calls `test` with the arguments and a new folder, and exits with its result."""
    target = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
    parser.prog = f"tests/run {name}"
    parser.add_argument("--programs", type=Path, default=target / "debug", help="the programs to test")
    parser.add_argument("--logs", type=Path, default=target / name, help="the folder for logs and data")
    arguments = parser.parse_args()
    # SIGTERM must stop the cluster too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = arguments.logs.resolve() / time.strftime("%Y%m%d-%H%M%S")
    folder.mkdir(parents=True)
    print(f"the logs are in {folder}", flush=True)
    try:
        test(arguments, folder)
    except (CheckError, HttpError) as error:
        sys.exit(f"error: {error}")
    print(f"the {name} test passed")
    sys.exit(0)
