"""Starts programs, and lets a signal end the run only between two of them."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NoReturn

# The shell's exit code for a program that cannot be started.
NOT_STARTED = 127

_received_signals: list[int] = []


class RunError(Exception):
    """Ends the run. The message is the last line of its output."""


@contextmanager
def deferred_signals() -> Iterator[None]:
    """Lets the current program end first, so that it cannot start a server after the clean-up."""
    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    previous = {number: signal.getsignal(number) for number in numbers}
    for number, handler in previous.items():
        # A signal that the caller ignores, as `nohup` does, stays ignored.
        if handler != signal.SIG_IGN:
            signal.signal(number, lambda received, _: _received_signals.append(received))

    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
        _received_signals.clear()


def raise_if_interrupted() -> None:
    if _received_signals:
        raise RunError("the run was interrupted")


@contextmanager
def environment(**variables: str) -> Iterator[None]:
    """Sets variables for the programs of a block, and afterwards undoes every change of the environment."""
    saved = dict(os.environ)
    os.environ.update(variables)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(saved)


def exit_code(*command: str, on_line: Callable[[str], None] | None = None, stderr: int | None = None) -> int:
    """Runs a program. With `on_line`, its standard output goes to that function instead of ours."""
    raise_if_interrupted()
    stdout = subprocess.PIPE if on_line else None
    try:
        process = subprocess.Popen(command, stdout=stdout, stderr=stderr)
    except OSError as error:
        if stderr != subprocess.DEVNULL:
            print(f"error: cannot start {command[0]}: {error.strerror}", file=sys.stderr)
        return NOT_STARTED

    with process:
        if on_line and process.stdout:
            for line in process.stdout:
                on_line(line.decode(errors="replace").removesuffix("\n"))

    raise_if_interrupted()
    return process.returncode


def run(*command: str) -> bool:
    return exit_code(*command) == 0


def output(*command: str, stderr: int | None = None) -> str | None:
    """Returns a program's standard output without the last line end, or `None` if the program fails."""
    lines: list[str] = []
    return "\n".join(lines) if exit_code(*command, on_line=lines.append, stderr=stderr) == 0 else None


def replace_process(*command: str) -> NoReturn:
    # Python ignores these signals, and the program would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)

    try:
        os.execvp(command[0], command)
    except OSError as error:
        print(f"error: cannot start {command[0]}: {error.strerror}", file=sys.stderr)
        sys.exit(NOT_STARTED)


def is_root() -> bool:
    return os.geteuid() == 0
