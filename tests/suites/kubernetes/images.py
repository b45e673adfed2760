"""Builds the images that the pods run, in the image test's private Docker engine."""

import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from tests.harness.checks import run_program
from tests.harness.servers import SERVICES
from tests.suites.image.engines import CHECKOUT, Build, Docker
from tests.suites.image.private_engine import PrivateEngine

# Nothing can be pulled, which the kubelet would try for the tag `latest`.
IMAGE = "docker.io/library/towpath:test"
# The same image under another name, so that an upgrade replaces every pod.
NEXT_IMAGE = "docker.io/library/towpath:next"
PREVIOUS_IMAGE = "docker.io/library/towpath:previous"
PROGRAMS = ("kcctl", "towpath", "towpath-control-plane", "towpath-worker")


@dataclass(frozen=True)
class Sources:
    programs: Path
    # The folder that has `deploy`.
    checkout: Path


def extract_previous_release(folder: Path) -> None:
    """Writes that release's `deploy`, with its chart and Dockerfile, into the folder."""
    _, commit = (CHECKOUT / "tests/previous-release").read_text().split()
    folder.mkdir()
    run_program("git", "-C", str(CHECKOUT), "archive", f"--output={folder}/deploy.tar", commit, "deploy")
    run_program("tar", "--extract", f"--file={folder}/deploy.tar", f"--directory={folder}")


def build_image(image: str, sources: Sources) -> None:
    """No step uses Java plugins, so the image has neither a JVM nor the Java host."""
    with tempfile.TemporaryDirectory() as folder:
        for name in PROGRAMS:
            run_program(
                "install", "-D", "--strip", f"{sources.programs}/{name}", f"{folder}/staged/bin/{name}"
            )
        Docker(Path(folder)).build(Build(image, Path(folder), sources.checkout, ("JAVA=",)))


def save_images(archive: Path, current: Sources, previous: Sources | None) -> None:
    PrivateEngine().import_base()
    try:
        images = [IMAGE, NEXT_IMAGE]
        build_image(IMAGE, current)
        run_program("docker", "tag", IMAGE, NEXT_IMAGE)
        if previous:
            build_image(PREVIOUS_IMAGE, previous)
            images.append(PREVIOUS_IMAGE)

        subprocess.run(["docker", "save", f"--output={archive}", *images], check=True)
    finally:
        subprocess.run([SERVICES, "down", "docker"], check=True)
