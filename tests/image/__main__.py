"""The command line of `tests/run image`."""

import argparse
import subprocess
import tempfile
from pathlib import Path

from tests.convergence.engines import POSTGRES
from tests.convergence.servers import Servers
from tests.operations.checks import expect, run_test

from .engines import CHECKOUT, Buildah, Docker, Engine, Spec
from .roles import await_health, check_isolated_roles, check_node_and_worker
from .tutorial import check_tutorial

IMAGE = "towpath-test"
WITHOUT_JAVA = "towpath-test-without-java"


def test(arguments: argparse.Namespace, folder: Path) -> None:
    engine: Engine = Docker(folder) if arguments.engine == "docker" else Buildah(folder)
    if not arguments.no_build:
        with tempfile.TemporaryDirectory() as context:
            code = subprocess.call([CHECKOUT / "deploy/stage", arguments.programs, f"{context}/staged"])
            expect("the exit code of deploy/stage", code, 0)
            engine.build(IMAGE, Path(context))
            engine.build(WITHOUT_JAVA, Path(context), "JAVA=")
    with engine:
        with engine.run("without-java", Spec(WITHOUT_JAVA)) as container:
            await_health(container, 0, "listening")
            expect("the JVMs with `JAVA=`", container.exec("find", "/usr/bin", "-name", "java"), "")
            container.exec("kcctl", "--version")
        check_isolated_roles(engine, IMAGE)
        servers = Servers(["kafka", POSTGRES])
        check_node_and_worker(engine, IMAGE, servers.addresses["KAFKA_BOOTSTRAP"], folder)
        check_tutorial(engine, IMAGE, servers, folder)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description="Builds the container image from existing programs, and runs it."
    )
    parser.add_argument("--engine", choices=["docker", "buildah"], help="default: docker, if its engine runs")
    parser.add_argument("--no-build", action="store_true", help="test the images of the previous run")
    run_test("image", parser, test)
