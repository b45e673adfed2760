"""Provides a minimal Debian without a container registry. tests/packages uses it too."""

import hashlib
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


def offline_archive(suite: str, packages: list[str]) -> Path:
    """Like `base_archive`, but with these packages in apt's cache, so that they install without a network."""
    digest = hashlib.sha256(" ".join(packages).encode()).hexdigest()[:12]
    archive = CACHE / "images" / f"debian-{suite}-{digest}.tar"
    if archive.exists():
        return archive

    archive.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as folder:
        root = Path(folder, "root")
        root.mkdir()
        subprocess.run(["tar", "-C", root, "--numeric-owner", "-xf", base_archive(suite)], check=True)

        for file in "etc/hosts", "etc/resolv.conf":
            shutil.copy(f"/{file}", root / file)
        apt = ["chroot", str(root), "apt-get", "--quiet", "--yes", "--no-install-recommends"]
        subprocess.run([*apt, "update"], check=True)
        subprocess.run([*apt, "install", "--download-only", *packages], check=True)

        # Without a network, `apt-get update` warns and keeps the lists.
        (root / "etc/apt/apt.conf.d/without-retries").write_text('Acquire::Retries "0";\n')
        (root / "etc/dpkg/dpkg.cfg.d/without-fsync").write_text("force-unsafe-io\n")

        partial = Path(folder, "archive")
        subprocess.run(["tar", "-C", root, "--numeric-owner", "-cf", partial, "."], check=True)
        partial.rename(archive)
    return archive
