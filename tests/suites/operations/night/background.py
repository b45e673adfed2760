"""Repeats an action in a thread while the night's other events happen."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager


@contextmanager
def repeated(action: Callable[[], object], pause: float) -> Iterator[None]:
    """An error ends the repetition, and is raised when the block ends."""
    stopping = threading.Event()

    def repeat() -> None:
        while not stopping.wait(pause):
            action()

    with ThreadPoolExecutor(1) as pool:
        thread = pool.submit(repeat)
        try:
            yield
        finally:
            stopping.set()
        thread.result()
