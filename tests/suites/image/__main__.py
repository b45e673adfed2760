"""The command line of `tests/run image`."""

import argparse
import subprocess
import tempfile
from pathlib import Path

from tests.harness.checks import expect, run_test
from tests.harness.engines import POSTGRES
from tests.harness.servers import Servers

from .checkouts import (
    check_compiling_stage,
    check_git_keeps_line_ends,
    check_scripts_start,
    write_awkward_checkout,
)
from .compose import check_compose, fetch_kafka_jars
from .engines import CHECKOUT, Build, Buildah, Docker, Engine, Spec
from .private_engine import PrivateEngine
from .processes import check_entry_point, check_no_zombies
from .published import check_dev, check_replicate
from .roles import await_health, check_isolated_roles, check_node_and_worker
from .tutorial import build_plugin, check_tutorial

IMAGE = "towpath-test"
WITHOUT_JAVA = "towpath-test-without-java"
FROM_AWKWARD_CHECKOUT = "towpath-test-awkward-checkout"


def build_images(engine: Engine, programs: Path) -> None:
    with tempfile.TemporaryDirectory() as folder:
        compiled = Path(folder, "compiled")
        code = subprocess.call([CHECKOUT / "deploy/stage", programs, compiled / "staged"])
        expect("the exit code of deploy/stage", code, 0)

        engine.build(Build(IMAGE, compiled))
        engine.build(Build(WITHOUT_JAVA, compiled, arguments=("JAVA=",)))

        checkout = Path(folder, "checkout")
        write_awkward_checkout(checkout)
        engine.build(Build(FROM_AWKWARD_CHECKOUT, compiled, checkout, ("JAVA=",)))
        if isinstance(engine, Docker):
            check_compiling_stage(checkout)


def check_without_servers(engine: Engine) -> None:
    with engine.run("without-java", Spec(WITHOUT_JAVA)) as container:
        await_health(container, 0, "listening")
        expect("the JVMs with `JAVA=`", container.exec("find", "/usr/bin", "-name", "java"), "")
        container.exec("kcctl", "--version")

    check_git_keeps_line_ends()
    check_scripts_start(engine, FROM_AWKWARD_CHECKOUT)
    check_entry_point(engine, IMAGE)
    check_isolated_roles(engine, IMAGE)
    check_no_zombies(engine, IMAGE)


def test(arguments: argparse.Namespace, folder: Path) -> None:
    engine: Engine = Docker(folder) if arguments.engine == "docker" else Buildah(folder)
    private_engine = PrivateEngine() if arguments.private_engine else None
    if not arguments.no_build:
        if private_engine:
            private_engine.import_base()
        build_images(engine, arguments.programs)

    # These are the last steps that may download.
    plugin = build_plugin(folder)
    kafka_jars = fetch_kafka_jars() if isinstance(engine, Docker) else None
    if private_engine:
        private_engine.join_network()

    kcctl = arguments.programs / "kcctl"
    with engine:
        check_without_servers(engine)

        servers = Servers(["kafka", POSTGRES])
        check_node_and_worker(engine, IMAGE, servers.addresses["KAFKA_BOOTSTRAP"], folder)
        check_tutorial(engine, IMAGE, servers, plugin, folder)

        if isinstance(engine, Docker) and kafka_jars:
            check_dev(engine, IMAGE, kcctl)
            check_replicate(engine, IMAGE, servers, kcctl)
            check_compose(IMAGE, kafka_jars, kcctl, folder)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description="Builds the container image from existing programs, and runs it."
    )
    parser.add_argument("--engine", choices=["docker", "buildah"], help="default: docker, if its engine runs")
    parser.add_argument("--no-build", action="store_true", help="test the images of the previous run")
    # tests/run adds this if no Docker engine answers.
    parser.add_argument("--private-engine", action="store_true", help=argparse.SUPPRESS)
    run_test("image", parser, test)
