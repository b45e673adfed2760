"""The two releases of an upgrade."""

from dataclasses import dataclass
from pathlib import Path
from typing import Self

from tests.harness.checks import run_program
from tests.runner import previous_release

# The cluster's protocol number before and after the upgrade from the previous release.
OLD_PROTOCOL = 1
NEW_PROTOCOL = 2


@dataclass(frozen=True)
class Releases:
    """The folders of the programs."""

    old: Path
    new: Path
    # Only consecutive releases can run in one cluster, or use each other's kcctl.
    are_consecutive: bool

    @classmethod
    def from_folders(cls, old: Path, new: Path) -> Self:
        version = run_program(old / "kcctl", "--version")
        return cls(old, new, are_consecutive=previous_release.NUMBER in version.split())

    def clients_of(self, programs: Path) -> tuple[Path, ...]:
        """The programs whose kcctl supports a cluster of `programs`, the oldest first."""
        return (self.old, self.new) if self.are_consecutive else (programs,)

    @property
    def oldest_client(self) -> Path:
        """The oldest programs whose kcctl supports the upgraded cluster."""
        return self.clients_of(self.new)[0]

    def can_replicate(self, feature: str = "") -> bool:
        """Whether the old release has `kcctl replicate`, and that command's help mentions `feature`."""
        kcctl = self.old / "kcctl"
        if "replicate" not in run_program(kcctl, "--help").split():
            return False
        return feature in run_program(kcctl, "replicate", "--help").lower()
