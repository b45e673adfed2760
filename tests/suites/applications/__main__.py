"""The command line of `tests/run applications`."""

import argparse
import subprocess
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from tests.harness.checks import CheckError, run_test
from tests.harness.cluster import Cluster
from tests.harness.engines import CLICKHOUSE, MARIADB, MYSQL, POSTGRES
from tests.harness.servers import SERVICES, Servers
from tests.suites.convergence.observer.sources import Sources

from . import (
    faults,
    kills,
    locks,
    mediawiki,
    online_change,
    pgbench,
    roundcube,
    synapse,
    tpch,
    unleash,
    wagtail,
    whole,
    wordpress,
    wordpress_search,
)
from .copies import Copy, Ends
from .observation import observe


@dataclass(frozen=True)
class Scenario:
    run: Callable[[Copy], None]
    # What `tests/services fetch` installs first.
    package: str = POSTGRES
    brokers: tuple[str, ...] = ("kafka",)
    ends: Ends = field(default_factory=Ends)
    # The observer's rounds need a copy of every table and row.
    is_observed: bool = True


TARGETS = (POSTGRES, MYSQL, "opensearch")
SCENARIOS = {
    "wagtail": Scenario(wagtail.run, "wagtail", ends=Ends(targets=(POSTGRES, CLICKHOUSE))),
    "unleash": Scenario(unleash.run, "unleash"),
    "synapse": Scenario(synapse.run, "synapse", ends=Ends(postgres_options="TEMPLATE template0 LOCALE 'C'")),
    "pgbench": Scenario(pgbench.run, ends=Ends(targets=(POSTGRES, CLICKHOUSE))),
    "tpch": Scenario(tpch.run, "tpch", ends=Ends(targets=(CLICKHOUSE,)), is_observed=False),
    "tpch-unconstrained": Scenario(
        tpch.run_unconstrained, "tpch", ends=Ends(targets=(CLICKHOUSE,)), is_observed=False
    ),
    "faults": Scenario(faults.run, brokers=faults.BROKERS),
    "whole": Scenario(whole.run, is_observed=False),
    "locks": Scenario(locks.run, is_observed=False),
    "wordpress": Scenario(
        wordpress.run,
        "wordpress",
        ends=Ends(MYSQL, (POSTGRES, MYSQL, "elasticsearch"), casts=("datetime=null", "text=replace")),
    ),
    "wordpress-search": Scenario(
        wordpress_search.run,
        "wordpress",
        ends=Ends(MYSQL, ("elasticsearch",), casts=("datetime=null",)),
        is_observed=False,
    ),
    "mediawiki": Scenario(
        mediawiki.run, "mediawiki", ends=Ends(MARIADB, TARGETS, casts=("binary=text", "binary=replace"))
    ),
    "roundcube": Scenario(roundcube.run, "roundcube", ends=Ends(MYSQL, (*TARGETS, CLICKHOUSE))),
    "online-change": Scenario(online_change.run, "sysbench", ends=Ends(MYSQL, TARGETS)),
}
NAMES = (*SCENARIOS, "kills")
SCANS = (
    "--source-config=copy.scan.min.bytes=0",
    "--source-config=copy.scan.max.ms=200",
    "--sink-config=copy.job.min.rows=100",
)


def scenario_name(text: str) -> str:
    if text not in NAMES:
        raise argparse.ArgumentTypeError(f"choose from {', '.join(NAMES)}")
    return text


def run_scenario(name: str, arguments: argparse.Namespace, folder: Path) -> str:
    scenario = SCENARIOS[name]
    folder.mkdir()
    subprocess.run([SERVICES, "fetch", scenario.package], check=True)
    servers = Servers([*scenario.ends.targets, *scenario.brokers])
    sources = Sources([scenario.ends.source], servers)
    is_single = len(scenario.brokers) == 1
    kafka = servers.addresses["KAFKA_BOOTSTRAP"] if is_single else faults.bootstrap(servers)
    with Cluster(arguments.programs, kafka, folder) as cluster, ExitStack() as cleanup:
        copy = Copy(servers, cluster, folder, cleanup, scenario.ends, sources)
        copy.settings = SCANS * arguments.scans
        copy.scale = arguments.scale
        if scenario.is_observed:
            observe(copy, sources, scenario.run)
        else:
            scenario.run(copy)
        cluster.check_running()
        return copy.summary()


def run(arguments: argparse.Namespace, folder: Path) -> None:
    lines, failed = [], []
    for name in dict.fromkeys(arguments.names or NAMES):
        print(f"\n{name}", flush=True)
        started = time.monotonic()
        try:
            if name == "kills":
                outcome = kills.run(arguments.programs, folder / name, arguments.kills)
            else:
                outcome = run_scenario(name, arguments, folder / name)
        except Exception:  # noqa: BLE001 (the other scenarios continue, and the run fails)
            traceback.print_exc()
            failed.append(name)
            outcome = "FAILED"
        lines.append(f"{name} ({time.monotonic() - started:.0f} s): {outcome}")
    print("", *lines, sep="\n")
    if failed:
        raise CheckError(f"{', '.join(failed)} failed")


parser = argparse.ArgumentParser(description="Makes ordered copies of real applications' databases.")
parser.add_argument("names", nargs="*", type=scenario_name, metavar="NAME", help=f"{', '.join(NAMES)} (all)")
parser.add_argument("--kills", type=int, default=50, help="the number of kills in the scenario `kills` (50)")
parser.add_argument("--scale", type=int, default=20, help="pgbench's scale in the scenario `whole` (20)")
parser.add_argument(
    "--scans", action="store_true", help="load small tables like large ones, except in `kills`"
)
run_test("applications", parser, run)
