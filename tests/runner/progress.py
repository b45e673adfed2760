"""Records the passed stages and tests in the build folder, for `tests/run --resume`."""

from __future__ import annotations

import shutil
import zlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from .processes import RunError


class Progress:
    """The file `arguments` exists from the start of a run until all of it has passed."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder.resolve()
        self._arguments = self._folder / "arguments"
        self._passed = self._folder / "passed"
        self._not_run = self._folder / "not-run"

    def unfinished_arguments(self) -> list[str] | None:
        return self._arguments.read_text().splitlines() if self._arguments.exists() else None

    @contextmanager
    def tracking(self, arguments: Sequence[str], *, is_resumed: bool) -> Iterator[None]:
        """Encloses a run that `--resume` can continue, by starting tests/run with the same arguments."""
        if not is_resumed and self._folder.exists():
            shutil.rmtree(self._folder)
        self._folder.mkdir(parents=True, exist_ok=True)
        self._passed.touch()
        self._not_run.touch()
        self._arguments.write_text("".join(f"{argument}\n" for argument in arguments))

        try:
            yield
        except RunError as error:
            raise RunError(f"{error}; `tests/run --resume` continues from there") from error

        self._arguments.unlink()
        if is_resumed:
            print("note: the earlier results do not cover your later changes")

    def has_passed(self, step: str) -> bool:
        return step in self._passed.read_text().splitlines()

    def mark_passed(self, step: str) -> None:
        with self._passed.open("a") as passed:
            print(step, file=passed)

    def recordings(self, filterset: str) -> Path:
        """The folder in which nextest records the results of these tests."""
        return self._folder / f"recordings-{zlib.crc32(filterset.encode())}"

    def track_not_run(self, notes: Path) -> None:
        """Makes the notes about skipped tests part of the progress, because those tests count as passed.

        The linters' notes stay in a backup file of this run, because the linters run again.
        """
        if notes.is_symlink():
            return
        if notes.exists():
            notes.replace(notes.with_name(f"{notes.name}~"))
        notes.symlink_to(self._not_run)
