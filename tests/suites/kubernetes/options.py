"""What the command line passes to the process in the sandbox."""

from dataclasses import dataclass
from pathlib import Path

from .cluster.node import Delays


@dataclass(frozen=True)
class Options:
    steps: list[str]
    programs: Path
    chart: Path
    strimzi: Path | None
    delays: Delays
    logs: Path
    # Deleted after the test.
    scratch: Path

    @property
    def images(self) -> Path:
        return self.scratch / "images.tar"

    @property
    def previous_checkout(self) -> Path:
        return self.scratch / "previous"
