"""Provides a minimal Debian without a container registry. tests/packages uses it too."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

USER_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
CACHE = Path(os.environ.get("TOWPATH_CACHE") or USER_CACHE / "towpath")


def base_archive(suite: str) -> Path:
    """Returns a cached tar archive of this release, installed from the mirror that apt uses here."""
    archive = CACHE / f"debian-{suite}.tar"
    if archive.exists():
        return archive
    query = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"]
    # Without an HTTP mirror of Debian, debootstrap uses its default.
    mirrors = [url for url in subprocess.check_output(query, text=True).split() if url.startswith("http")]
    without_fsync = ["eatmydata"] if shutil.which("eatmydata") else []
    with tempfile.TemporaryDirectory(dir=CACHE) as folder:
        root, partial = f"{folder}/root", Path(folder, "archive")
        install = ["debootstrap", "--variant=minbase", suite, root, *mirrors[:1]]
        subprocess.run(["unshare", "--mount", *without_fsync, *install], check=True)
        omitted = ["--exclude=*.deb", "--exclude=./var/lib/apt/lists/*_*"]
        subprocess.run(["tar", "-C", root, "--numeric-owner", *omitted, "-cf", partial, "."], check=True)
        partial.rename(archive)
    return archive
