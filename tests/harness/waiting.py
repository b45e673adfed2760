"""Waits for a state, with a deadline."""

import time
from collections.abc import Callable


def wait_until(condition: Callable[[], object], seconds: float) -> bool:
    """Returns whether the condition held in time. The interval grows, because many cases poll at once."""
    deadline, interval = time.monotonic() + seconds, 0.1
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(interval)
        interval = min(1.0, interval * 1.4)
    return True


class Unchanged:
    """Measures for how long a polled value has been the same."""

    def __init__(self, value: object = None, since: float | None = None) -> None:
        self._value, self._since = value, time.monotonic() if since is None else since

    def seconds(self, value: object) -> float:
        if value != self._value:
            self._value, self._since = value, time.monotonic()
        return time.monotonic() - self._since
