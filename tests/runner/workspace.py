"""The workspace's crates and targets, as cargo reports them."""

from __future__ import annotations

import json
import os
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from . import processes
from .processes import RunError

ROOT = Path(__file__).resolve().parents[2]
E2E = "towpath-e2e"
# These two crates enable every feature that the workspace uses, so a build that selects them compiles no
# dependency a second time. They have no library, so `--lib` builds nothing of them.
FEATURE_CRATES = ("towpath", E2E)


@dataclass(frozen=True, order=True)
class Target:
    """A target of cargo."""

    crate: str
    folder: str
    kind: str
    name: str
    has_unit_tests: bool

    @property
    def needs_servers(self) -> bool:
        return self.kind == "test" and not self.has_unit_tests

    @property
    def option(self) -> str:
        # `--bin=kcctl` would also name the optional copy in the crate towpath, and fail. `--tests`
        # would make Cargo ignore every `--test=NAME`.
        return {"lib": "--lib", "bin": "--bins"}.get(self.kind, f"--{self.kind}={self.name}")

    @property
    def binary_id(self) -> str:
        """nextest's name for the test executable."""
        return self.crate + {"lib": "", "test": f"::{self.name}"}.get(self.kind, f"::{self.kind}/{self.name}")

    def is_in(self, area: str) -> bool:
        return f"/{area}/" in f"/{self.folder}/"


@cache
def read_targets() -> tuple[Target, ...]:
    # An area is resolved before the stage `tools` adds a new Rust installation to the PATH.
    cargo_home = os.environ.get("CARGO_HOME") or Path.home() / ".cargo"
    with processes.environment(PATH=f"{os.environ['PATH']}:{cargo_home}/bin"):
        metadata = processes.output("cargo", "metadata", "--no-deps", "--format-version=1")
    if metadata is None:
        raise RunError("cannot list the crates; if cargo is missing, install Rust with rustup or deploy/try")

    targets = []
    for package in json.loads(metadata)["packages"]:
        folder = str(Path(package["manifest_path"]).resolve().parent.relative_to(ROOT))
        for target in package["targets"]:
            kind = target["kind"][0]
            targets.append(Target(package["name"], folder, kind, target["name"], target["test"]))
    return tuple(targets)
