"""Starts the test programs that nextest does not run. A line of `runs` in tests/suites.ini names one."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

from . import build, nextest, previous_release, processes, services, shell
from .processes import RunError
from .selection import select_folders
from .session import Session
from .workspace import read_targets


def python_module(name: str) -> str:
    return f"tests.suites.operations.{name}" if name in ("soak", "upgrade") else f"tests.suites.{name}"


def run_python(name: str, arguments: Sequence[str]) -> bool:
    return processes.run(*services.PYTHON_MODULE, python_module(name), *arguments)


def has_option(arguments: Sequence[str], option: str, value: str) -> bool:
    return f"{option} {value}" in " ".join(arguments).replace("=", " ")


def names_old_programs(arguments: Sequence[str]) -> bool:
    return any(word.partition("=")[0] == "--from" for word in arguments)


def chart(_session: Session, _arguments: Sequence[str]) -> bool:
    if not services.are_available(
        "the Helm chart and the Kubernetes config providers", "kubernetes", "kafka"
    ):
        return True
    return processes.run("tests/chart", "--quick", f"{build.target_folder()}/debug")


def jdbc_on_mysql(session: Session, _arguments: Sequence[str]) -> bool:
    """The JDBC connectors' tests use MariaDB by default."""
    selection = select_folders(["data-plane/connectors/jdbc"], read_targets())
    filterset = "kind(test) - test(/^(sink_)?(postgres|sqlite)/)"
    with processes.environment(TOWPATH_MYSQL="1"):
        has_passed = nextest.run(session, selection, "--filterset", filterset)
    return has_passed and services.stop_all()


def simulation(_session: Session, arguments: Sequence[str]) -> bool:
    return build.tool("simulation") and processes.run(build.tool_path("simulation"), *arguments)


def cluster(_session: Session, arguments: Sequence[str]) -> bool:
    if not processes.is_root():
        services.note_not_run("the fault runs, which need root for network namespaces")
        return True

    is_installed = {
        "iproute2": shutil.which("ip") and shutil.which("tc"),
        "nftables": shutil.which("nft"),
        "libfaketime": any(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")),
    }
    missing = [package for package, is_found in is_installed.items() if not is_found]
    if missing and not shell.call("install_packages", *missing):
        return False

    return build.tool("cluster") and processes.run(build.tool_path("cluster"), *arguments)


def oracle(_session: Session, arguments: Sequence[str]) -> bool:
    """The program starts both runtimes, MySQL and MariaDB itself."""
    if not services.are_available(
        "the oracle", "connect", "apicurio", "postgres", "mariadb", "java-connectors"
    ):
        return True
    if not (build.tool("oracle") and services.stop_all()):
        return False

    # Some records are dated years ago, and the broker would delete them.
    with processes.environment(TOWPATH_KAFKA_CONFIGURATION="log.retention.ms=-1"):
        if not services.start("kafka", "apicurio", "postgres"):
            return False

    with processes.environment():
        services.export_addresses()
        return (
            shell.call_and_export("need_maven")
            and processes.run(build.tool_path("oracle"), *arguments)
            and services.stop_all()
        )


def behavior(_session: Session, arguments: Sequence[str]) -> bool:
    databases = ["postgres", "mysql", "mariadb", "elasticsearch", "opensearch"]
    needs = ["python", "objects", "kafka", *databases, "apicurio", "minio", "azurite", "clickhouse"]
    if not services.are_available("the behavior test", *needs):
        return True
    return run_python("behavior", arguments) and services.stop_all()


def convergence_needs(arguments: Sequence[str]) -> list[str]:
    needs = ["python", "postgres"]
    if "--ordered" not in arguments or "--all-pairs" in arguments:
        needs += ["mysql", "mariadb", "elasticsearch", "opensearch"]
    if "--no-kafka" not in arguments:
        needs.append("kafka")
    if "--defaults" in arguments:
        needs.append("apicurio")
    if has_option(arguments, "--target", "clickhouse"):
        needs.append("clickhouse")
    return needs


def convergence(_session: Session, arguments: Sequence[str]) -> bool:
    """The program starts the servers that its cases need."""
    if not services.are_available("the convergence test", *convergence_needs(arguments)):
        return True
    if not run_python("convergence", arguments):
        return False

    # In a full run, the other cases follow the ordered ones, and reuse their servers.
    return "--ordered" in arguments or "--shaped" in arguments or services.stop_all()


def versions(_session: Session, arguments: Sequence[str]) -> bool:
    if not services.are_available("the test of server versions", "python"):
        return True
    services.stop_all()
    return run_python("versions", arguments)


def applications(_session: Session, arguments: Sequence[str]) -> bool:
    if not services.are_available("the application tests", "python", "postgres"):
        return True
    return run_python("applications", arguments)


def soak(_session: Session, arguments: Sequence[str]) -> bool:
    needs = ["python", "kafka", "postgres", "mariadb", "prometheus", "wagtail"]
    if not services.are_available("the soak test", *needs):
        return True
    return run_python("soak", arguments)


def upgrade(_session: Session, arguments: Sequence[str]) -> bool:
    if not services.are_available("the upgrade test", "python", "kafka", "postgres", "mariadb", "clickhouse"):
        return True

    if not names_old_programs(arguments):
        old = previous_release.programs()
        if not old:
            services.note_not_run(f"the upgrade test, because this clone lacks {previous_release.COMMIT}")
            return True
        arguments = [f"--from={old}", *arguments]

    return run_python("upgrade", arguments) and services.stop_all()


def image(_session: Session, arguments: Sequence[str]) -> bool:
    has_engine = (
        not has_option(arguments, "--engine", "buildah")
        and processes.output("docker", "info", stderr=subprocess.DEVNULL) is not None
    )
    uses_docker = has_engine or has_option(arguments, "--engine", "docker")

    needs = ["python", "kafka", "postgres", "java-plugins"]
    options = ["--engine", "docker" if uses_docker else "buildah"]
    if uses_docker:
        needs.append("compose")
    if uses_docker and not has_engine:
        needs.append("docker")
        options.append("--private-engine")
    if not services.are_available("the image test", *needs):
        return True

    packages = {"jq": ["jq"], "unzip": ["unzip"]}
    if uses_docker:
        packages |= {"socat": ["socat"], "ss": ["iproute2"]}
    else:
        packages |= {"buildah": ["buildah"], "bwrap": ["bubblewrap"]}
    if not has_engine:
        packages["debootstrap"] = ["debootstrap", "eatmydata"]
    if not all(shell.call("need_command", command, *names) for command, names in packages.items()):
        return False

    with processes.environment():
        jdk = shell.call_and_export("need_maven") and shell.output("need_jdk", "25")
        if not jdk:
            return False
        os.environ["TOWPATH_JDK_25"] = jdk
        return run_python("image", [*options, *arguments])


def missing_for_pods() -> str | None:
    """Returns what this machine lacks to be a Kubernetes node."""
    if not processes.is_root():
        return "root, for namespaces and cgroups"
    if not Path("/sys/fs/cgroup/memory").is_dir():
        return "cgroup v1"
    if not Path("/proc/sys/net/bridge").is_dir():
        return "the kernel module br_netfilter"
    return None


def kubernetes(_session: Session, arguments: Sequence[str]) -> bool:
    if missing := missing_for_pods():
        services.note_not_run(f"the Kubernetes test, which needs {missing}")
        return True

    # The cluster has no route out, so everything is downloaded first.
    needs = ["python", "kubelet", "docker", "kafka"]
    if any(word.startswith("--strimzi") for word in arguments):
        needs += ["mysql", "elasticsearch"]
    if not services.are_available("the Kubernetes test", *needs):
        return True
    if not shell.call("need_command", "debootstrap", "debootstrap", "eatmydata"):
        return False

    if not names_old_programs(arguments) and (old := previous_release.programs()):
        arguments = [f"--from={old}", *arguments]

    program = [*services.PYTHON_MODULE, python_module("kubernetes")]
    return processes.run(services.SERVICES, "kubelet-tool", *program, *arguments)


PROGRAMS: dict[str, Callable[[Session, Sequence[str]], bool]] = {
    "applications": applications,
    "behavior": behavior,
    "chart": chart,
    "cluster": cluster,
    "convergence": convergence,
    "image": image,
    "jdbc_on_mysql": jdbc_on_mysql,
    "kubernetes": kubernetes,
    "oracle": oracle,
    "simulation": simulation,
    "soak": soak,
    "upgrade": upgrade,
    "versions": versions,
}


def run_program(session: Session, words: Sequence[str]) -> bool:
    name, *arguments = words
    if name not in PROGRAMS:
        raise RunError(
            f'tests/suites.ini names the unknown program "{name}": use one of {", ".join(PROGRAMS)}'
        )
    return PROGRAMS[name](session, arguments)
