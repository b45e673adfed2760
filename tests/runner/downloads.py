"""Downloads servers while cargo is busy. A failure is reported by the tests that it affects."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from . import processes
from .services import SERVICES

SIGNAL_CHECK_SECONDS = 0.2


class Downloads:
    """A process group of its own, so that `cancel` ends every installer."""

    def __init__(self, names: Sequence[str], log: Path) -> None:
        self._log = log
        command = ["xargs", "--max-args=1", "--max-procs=3", SERVICES, "fetch"]
        with log.open("w") as output:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=output, start_new_session=True
            )

        assert self._process.stdin
        with self._process.stdin as names_input:
            names_input.write("".join(f"{name}\n" for name in names).encode())

    def wait(self) -> bool:
        # Ctrl-C does not reach the downloads' group, so a plain wait would ignore it until they end.
        while self._process.poll() is None:
            processes.raise_if_interrupted()
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(SIGNAL_CHECK_SECONDS)

        print(self._log.read_text(errors="replace"), end="")
        return True

    def cancel(self) -> None:
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGTERM)


@contextmanager
def downloading(names: Sequence[str], log: Path) -> Iterator[Downloads]:
    downloads = Downloads(names, log)
    try:
        yield downloads
    finally:
        downloads.cancel()
