"""Builds the programs of the previous release from this repository's history, once for each machine."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from . import build, processes
from .processes import RunError
from .workspace import ROOT

NUMBER, COMMIT = (ROOT / "tests/previous-release").read_text().split()
PROGRAMS = ("kcctl", "towpath", "towpath-control-plane", "towpath-worker")
# The release is built with its own settings.
BUILD_SCRIPT = 'cd "$1" && source tests/runner/build.sh && choose_build && build_programs'


def programs() -> Path | None:
    """Returns the programs' folder, or `None` if this clone lacks the commit."""
    folder = Path(os.environ["TOWPATH_CACHE"], "releases", COMMIT)
    if folder.is_dir():
        return folder

    if processes.exit_code("git", "cat-file", "-e", f"{COMMIT}^{{commit}}", stderr=subprocess.DEVNULL):
        return None

    print(f"building release {NUMBER} into {folder}", flush=True)
    build_into(folder)
    return folder


def build_into(folder: Path) -> None:
    # The system's temporary folder can be too small for a build.
    parent = Path(build.target_folder()).resolve()
    parent.mkdir(parents=True, exist_ok=True)

    with TemporaryDirectory(prefix="previous-release-", dir=parent) as scratch:
        archive = f"{scratch}/source.tar"
        target = Path(scratch, "target")
        with processes.environment(
            CARGO_TARGET_DIR=str(target), CARGO_INCREMENTAL="0", TOWPATH_COMMIT=COMMIT
        ):
            is_built = (
                processes.run("git", "archive", "--prefix=source/", f"--output={archive}", COMMIT)
                and processes.run("tar", "--extract", f"--file={archive}", f"--directory={scratch}")
                and processes.run("bash", "-c", BUILD_SCRIPT, "bash", f"{scratch}/source")
            )
        if not is_built:
            raise RunError(f"release {NUMBER} cannot be built: name a folder with its programs in `--from`")

        # The rename keeps an interrupted copy from being taken for a complete one.
        partial = folder.with_suffix(".partial")
        partial.mkdir(parents=True, exist_ok=True)
        for name in PROGRAMS:
            shutil.copy(target / "debug" / name, partial)
        partial.rename(folder)
