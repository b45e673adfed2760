"""Starts the Docker engine of tests/servers/docker.sh, for machines on which none runs."""

import os
import re
import subprocess

from tests.harness.checks import run_program
from tests.harness.servers import Servers

from .debian import offline_archive
from .engines import BASE_PATH, DOCKERFILE, base_image


def image_packages() -> list[str]:
    """Returns the Debian packages that the Dockerfile's last stage installs."""
    stage = DOCKERFILE.read_text().replace("\\\n", "").split("\nFROM ")[-1]
    (java,) = re.findall(r"^ARG JAVA=(\S+)", stage, re.MULTILINE)
    (packages,) = re.findall(r"--no-install-recommends ([^&]*)", stage)
    return str(packages).replace("$JAVA", java).split()


class PrivateEngine:
    """Points this process's Docker clients at the engine. `tests/run` stops it."""

    def __init__(self) -> None:
        addresses = Servers(["docker"]).addresses
        self._namespace = addresses["DOCKER_NETWORK_NAMESPACE"]

        os.environ.pop("DOCKER_CONTEXT", None)
        os.environ["DOCKER_HOST"] = addresses["DOCKER_HOST"]
        os.environ["DOCKER_CONFIG"] = f"{addresses['TOWPATH_SERVICES_DIR']}/docker/client"
        os.environ["PATH"] = f"{addresses['DOCKER_CLIENTS']}:{os.environ['PATH']}"

    def import_base(self) -> None:
        """Imitates the official image that the last stage starts from, because the engine cannot pull it."""
        base, suite = base_image()
        archive = offline_archive(suite, image_packages())

        imported = f"towpath-test-base:{archive.stem}"
        if not run_program("docker", "images", "--quiet", imported):
            subprocess.run(["docker", "import", f"--change=ENV {BASE_PATH}", archive, imported], check=True)
        run_program("docker", "tag", imported, base)

    def join_network(self) -> None:
        """Moves this thread and its future children to the engine's network, which has no route out."""
        with open(self._namespace) as namespace:
            os.setns(namespace, os.CLONE_NEWNET)
