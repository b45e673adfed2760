"""Starts the servers of each round, checks their versions, and runs the cases on them."""

import os
import re
import subprocess
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from tests.harness.checks import CheckError, expect
from tests.harness.engines import MARIADB, POSTGRES, SOURCES
from tests.harness.servers import SERVICES, Servers

from .cases import check_connectors, check_copy, one_worker
from .listed import KAFKA, Versions, read_rounds
from .loads import FIRST_VERSION, check_resumable_load

# The exit status of `tests/services available` for a server that cannot be installed.
UNAVAILABLE = 3


def variables_for(versions: Versions) -> dict[str, str]:
    return {f"TOWPATH_{server.upper()}_VERSION": version for server, version in versions.items()}


@contextmanager
def private_folder() -> Iterator[str]:
    """Yields a folder for servers, and stops them afterwards. `tests/run` reports its notes of "not run"."""
    shared = Path(os.environ["TOWPATH_SERVICES_DIR"])
    shared.chmod(0o711)
    with tempfile.TemporaryDirectory(prefix="private-", dir=shared) as folder:
        Path(folder, "not-run").symlink_to(shared.resolve() / "not-run")
        try:
            yield folder
        finally:
            subprocess.run([SERVICES, "down"], env=os.environ | {"TOWPATH_SERVICES_DIR": folder}, check=True)


def is_available(server: str, version: str, folder: str) -> bool:
    variables = variables_for({server: version})
    test = (
        f"versions, {'the round' if server == KAFKA else 'the cases'} with {next(iter(variables))}={version}"
    )
    environment = os.environ | variables | {"TOWPATH_SERVICES_DIR": folder}
    result = subprocess.run([SERVICES, "available", test, server], env=environment, check=False)
    if result.returncode != UNAVAILABLE:
        result.check_returncode()
    return not result.returncode


def start_servers(versions: Versions, folder: str) -> Servers:
    variables = variables_for(versions) | {"TOWPATH_KAFKA_UTILS_LOG_LEVEL": "info"}
    if MARIADB in versions and not versions[MARIADB].startswith("10."):
        # MariaDB's default, a generated certificate, is disabled in other tests.
        Servers([MARIADB], folder, variables | {"TOWPATH_MYSQL_OPTIONS": "--ssl"})
    # MySQL 9.6's default, which logs cascaded changes, is also disabled in other tests.
    variables["TOWPATH_MYSQL_OPTIONS"] = "--loose-innodb-native-foreign-keys=OFF"
    servers = Servers(versions, folder, variables)
    for server, version in versions.items():
        if server == KAFKA:
            reported = re.findall(r"Kafka version: (\S+)", Path(folder, KAFKA, "log").read_text())[0]
        else:
            reported = servers.version(server)
        print(f"{server} reports {reported}", flush=True)
        parts = version.split(".")
        expect(f"the version of {server}", reported.split(".")[: len(parts)], parts)
    return servers


def passes(check: Callable[[], None]) -> bool:
    try:
        check()
    except Exception:  # noqa: BLE001 (the other cases continue, and the run fails)
        traceback.print_exc()
        return False
    return True


def run_round(versions: Versions, programs: Path, logs: Path) -> dict[str, bool]:
    """Returns whether each case has passed."""
    with private_folder() as folder:
        versions = {server: each for server, each in versions.items() if is_available(server, each, folder)}
        if KAFKA not in versions or len(versions) == 1:
            return {}
        servers = start_servers(versions, folder)
        results = {"connectors": passes(partial(check_connectors, servers, programs, logs / "connectors"))}
        sources = {f"copy-from-{engine}": engine for engine in SOURCES if engine in versions}
        with one_worker(servers, programs, logs / "copies") as cluster, ThreadPoolExecutor() as pool:
            checks = {
                name: partial(check_copy, engine, servers, cluster, logs / name)
                for name, engine in sources.items()
            }
            if int(versions.get(POSTGRES, 0)) >= FIRST_VERSION:
                checks["resumable-load"] = partial(check_resumable_load, servers, cluster, logs / "load")
            return results | dict(zip(checks, pool.map(passes, checks.values()), strict=True))


def select_rounds(names: list[str]) -> dict[str, Versions]:
    """Every round needs Kafka, and PostgreSQL can be either end of a copy."""
    rounds = read_rounds()
    servers = set(names) - rounds.keys()
    rounds = {name: rounds[name] for name in names if name in rounds} or rounds
    if not servers:
        return rounds
    needed = servers | {KAFKA, POSTGRES}
    return {
        name: {server: version for server, version in versions.items() if server in needed}
        for name, versions in rounds.items()
        if not servers.isdisjoint(versions)
    }


def run_rounds(names: list[str], programs: Path, logs: Path) -> None:
    lines, failed = [], []
    if not (rounds := select_rounds(names)):
        raise CheckError("these rounds have none of these servers")
    for name, versions in rounds.items():
        print(f"\nround {name}", flush=True)
        started = time.monotonic()
        results = run_round(versions, programs, logs / name)
        failed += [f"{name}/{case}" for case, has_passed in results.items() if not has_passed]
        outcome = f"{sum(results.values())} of {len(results)} cases passed" if results else "not run"
        lines.append(f"{name} ({time.monotonic() - started:.0f} s): {outcome}")
    print("", *lines, sep="\n")
    if failed:
        raise CheckError(f"{', '.join(failed)} failed")
