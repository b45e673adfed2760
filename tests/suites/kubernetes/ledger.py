"""Counts the gaps, duplicates and pauses in one sequence of numbered records."""

import threading
from dataclasses import dataclass


@dataclass(frozen=True)
class Tally:
    gaps: int
    duplicates: int
    # In seconds, between two records.
    longest_pause: float


class Ledger:
    """The numbers start at 1. One thread may record while another reads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.highest = 0
        self._missing: set[int] = set()
        self._duplicates = 0
        self._longest_pause = 0.0
        self._last_arrival: float | None = None

    def record(self, number: int, now: float) -> None:
        with self._lock:
            if number > self.highest:
                self._missing.update(range(self.highest + 1, number))
                self.highest = number
            elif number in self._missing:
                self._missing.remove(number)
            else:
                self._duplicates += 1

            if self._last_arrival is not None:
                self._longest_pause = max(self._longest_pause, now - self._last_arrival)
            self._last_arrival = now

    def take(self) -> Tally:
        """Returns what has happened since the last call."""
        with self._lock:
            tally = Tally(len(self._missing), self._duplicates, self._longest_pause)
            self._missing = set()
            self._duplicates = 0
            self._longest_pause = 0.0
        return tally
