"""The table of operations that the test prints, and its failures."""

import time
from dataclasses import dataclass

from .streams import Measurement

COLUMNS = "{:<8}  {:<58} {:>5} {:>16} {:>15} {:>9} {:>7}"


@dataclass(frozen=True)
class Row:
    operation: str
    measurement: Measurement
    seconds: float
    problems: list[str]


class Report:
    """Each line starts with the time in UTC, which the pods' logs have too."""

    def __init__(self) -> None:
        self.failures: list[str] = []
        headings = ["time", "operation", "gaps", "repeats in topic", "repeats at sink", "pause", "took"]
        print(COLUMNS.format(*headings), flush=True)

    def add(self, row: Row) -> None:
        measured = row.measurement
        counts = [measured.gaps, measured.duplicates_in_topic, measured.duplicates_at_sink]
        times = [f"{measured.longest_pause:.1f} s", f"{row.seconds:.0f} s"]
        print(COLUMNS.format(clock(), row.operation, *counts, *times), flush=True)

        for problem in row.problems:
            self.fail(f"{row.operation}: {problem}")

    def fail(self, message: str) -> None:
        print(f"{clock()}  FAILED: {message}", flush=True)
        self.failures.append(message)


def clock() -> str:
    return time.strftime("%H:%M:%S", time.gmtime())
