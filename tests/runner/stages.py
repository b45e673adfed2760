"""The stages of a run, and the table of their outcomes."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from .processes import RunError


class Stages:
    """Has a row for each stage that has ended, in order. A failed stage ends the run."""

    def __init__(self) -> None:
        self._began = time.monotonic()
        self._rows: list[str] = []
        self._suite = ""

    @property
    def elapsed_seconds(self) -> int:
        return int(time.monotonic() - self._began)

    @property
    def suite(self) -> str:
        """The suite of the current stage. It is empty unless several suites run in turn."""
        return self._suite

    @contextmanager
    def of_suite(self, suite: str) -> Iterator[None]:
        self._suite = suite
        try:
            yield
        finally:
            self._suite = ""

    def run(self, name: str, step: Callable[[], bool]) -> None:
        print(f"\n==== {self._title(name)}")
        began = time.monotonic()
        has_passed = step()
        tenths = int((time.monotonic() - began) * 10)

        self.record(name, "ok" if has_passed else "FAILED", f"{tenths / 10:.1f} s")
        if not has_passed:
            raise RunError(f'the stage "{self._title(name)}" failed')

    def record(self, name: str, outcome: str, detail: str) -> None:
        self._rows.append(format_row(self._title(name), outcome, detail))

    def table(self) -> list[str]:
        minutes, seconds = divmod(self.elapsed_seconds, 60)
        return [*self._rows, format_row("total", "", f"{minutes} min {seconds} s")]

    def _title(self, name: str) -> str:
        return f"{self._suite}: {name}" if self._suite else name


def format_row(title: str, outcome: str, detail: str) -> str:
    return f"{title:<22} {outcome:<8} {detail}"
