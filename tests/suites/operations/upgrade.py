"""`tests/run upgrade`: replaces the programs of a working cluster, one at a time and all at once.

Only the previous release is replaced one program at a time. The stored data of every release must open.
"""

import argparse
import itertools
import json
import secrets
import shutil
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from tests.harness.checks import CheckError, eventually, eventually_equal, expect, run_program, run_test
from tests.harness.engines import CLICKHOUSE, MARIADB, POSTGRES
from tests.harness.servers import Servers

from .clickhouse import upgrade_clickhouse_copies
from .copies import Copy
from .gate import Gate
from .group import NODES, PROCESSES, WORKERS, Group
from .loads import upgrade_during_loads
from .releases import NEW_PROTOCOL, OLD_PROTOCOL, Releases
from .standalone import upgrade_standalone
from .switch import switch_pipelines
from .workload import (
    check_copy,
    create_database,
    distinct_lines,
    file_sink,
    file_source,
    jdbc_sink,
    postgres_cdc,
    steady_writes,
)

LINES = {f"line {number}" for number in range(20_000)}
# The slow run cannot finish before the test removes this limit.
SLOW = {"record.rate.limit": "5"}
FREQUENT = {"run.schedule": "*/10 * * * * *"}
YEARLY = {"run.schedule": "@yearly"}
# The connectors whose state and runs must not change.
AT_REST = {
    "between-runs": ("STOPPED", ["SUCCEEDED"]),
    "cancelled": ("STOPPED", ["CANCELLED"]),
    "suspended": ("PAUSED", []),
    "stopped": ("STOPPED", []),
}


class Upgrade:
    """One cluster and its connectors."""

    def __init__(self, group: Group, releases: Releases, source: str, copies: list[Copy]) -> None:
        self._group = group
        self._releases = releases
        self._old, self._new = releases.old, releases.new
        self._source = source
        self._copies = copies
        self._gate = Gate(group, releases, source)
        self._old_configs: dict[str, object] = {}
        self._topic = f"upgrade_{secrets.token_hex(4)}"

    def _sink(self, name: str) -> dict[str, str]:
        return file_sink(self._group.folder / f"{name}.txt", self._topic)

    def _configs(self) -> dict[str, object]:
        listed = self._group.request("GET", "/connectors?expand=info")
        return {name: entry["info"]["config"] for name, entry in listed.items()}

    def _outcomes(self, name: str) -> list[str]:
        return [run["state"] for run in self._group.runs(name)]

    def _start_slow_run(self, name: str) -> None:
        self._group.put(name, self._sink(name) | YEARLY | SLOW)
        self._group.request("POST", f"/connectors/{name}/runs")
        eventually(f"{name} to write", lambda: distinct_lines(self._group.folder / f"{name}.txt"))

    def prepare(self, target: str) -> None:
        group, topic = self._group, self._topic
        group.start(self._old, *PROCESSES)
        group.put("cdc-source", postgres_cdc(self._source, topic, "public.events,public.accounts"))
        group.put("cdc-sink", jdbc_sink(target, f"{topic}.public.events,{topic}.public.accounts"))
        lines = group.folder / "lines.txt"
        lines.write_text("".join(f"{line}\n" for line in LINES))
        group.put("between-runs", file_source(lines, topic) | YEARLY | {"run.idle.ms": "1000"})
        group.request("POST", "/connectors/between-runs/runs")
        eventually_equal("the runs of between-runs", lambda: self._outcomes("between-runs"), ["SUCCEEDED"])
        self._start_slow_run("slow")
        self._start_slow_run("cancelled")
        group.request("PUT", "/connectors/cancelled/stop")
        group.put("frequent", self._sink("frequent") | FREQUENT)
        for name, state, config in (("suspended", "PAUSED", FREQUENT), ("stopped", "STOPPED", {})):
            document = {"name": name, "config": self._sink(name) | config, "initial_state": state}
            group.request("POST", "/connectors", document)
        for copy in self._copies:
            copy.create(self._old)
        self._gate.prepare()
        self._old_configs = self._configs()
        self._check_step("old programs")

    def _check_kcctl(self, programs: Path, cluster: str) -> None:
        def kcctl(*arguments: str) -> str:
            return run_program(programs / "kcctl", f"--cluster={cluster}", *arguments)

        name, file = f"probe-{secrets.token_hex(4)}", self._group.folder / "probe.json"
        config = file_source(self._group.folder / "empty.txt", name)
        Path(config["file"]).touch()
        file.write_text(json.dumps({"name": name, "config": config}))
        kcctl("apply", "-f", str(file))
        # As in Kafka Connect, `get` omits a connector until its worker has reported a status.
        eventually(
            "the new connector to have a status",
            lambda: name in self._group.request("GET", "/connectors?expand=status"),
        )
        kcctl("patch", "connector", name, "--set", "batch.size=7")
        expect("`describe` shows the patch", "batch.size" in kcctl("describe", "connector", name), True)
        expect("`get` lists the new connector", name in kcctl("get", "connectors"), True)
        kcctl("delete", "connector", name)
        expect("the deleted connector is listed", name in self._group.request("GET", "/connectors"), False)

    def _last_scheduled_run(self) -> int:
        return max((int(run["number"]) for run in self._group.runs("frequent")), default=0)

    def _await_scheduled_run(self, after: int) -> None:
        def successes() -> list[object]:
            runs = self._group.runs("frequent")
            return [run for run in runs if run["number"] > after and run["state"] == "SUCCEEDED"]

        eventually("a new scheduled run to succeed", successes)

    def _check_step(self, description: str) -> None:
        """Checks kcctl against every node, the schedules, the protocol, and that no node is stuck."""
        group = self._group
        last_run = self._last_scheduled_run()
        for programs, node in itertools.product(self._releases.clients_of(group.programs[NODES[0]]), NODES):
            self._check_kcctl(programs, f"http://{group.http[node]}")
            self._check_kcctl(programs, f"grpc://{group.grpc[node]}")
        self._await_scheduled_run(after=last_run)
        expect("failed scheduled runs", set(self._outcomes("frequent")) - {"SUCCEEDED", "RUNNING"}, set())
        expect("the slow run", self._outcomes("slow"), ["RUNNING"])
        eventually_equal(
            "the connectors at rest",
            lambda: {n: (group.state(n), self._outcomes(n)) for n in AT_REST},
            AT_REST,
        )
        expect("the configurations", self._configs(), self._old_configs)
        for copy in self._copies:
            copy.check_progress()
        index = group.metrics(group.leader())["towpath_log_last_index"]
        eventually(
            "every node to apply the log",
            lambda: all(group.metrics(node)["towpath_log_applied_index"] >= index for node in NODES),
        )
        group.await_protocol(self._new, OLD_PROTOCOL if group.running(self._old) else NEW_PROTOCOL)
        group.check_running()
        print(f"ok: {description}", flush=True)

    def _check_verdicts(self) -> None:
        def unexpected() -> list[object]:
            return [
                health
                for health in self._group.verdicts().values()
                if health["verdict"] != "healthy" or health["is_partial"]
            ]

        eventually_equal("the verdicts that are unhealthy or partial", unexpected, [])

    def _check_backups(self, node: str) -> None:
        """Stops an old node. New programs must restore both an old backup and that node's data directory."""
        group = self._group
        backup, export, copy = (group.folder / name for name in ("old.backup", "export.backup", "old-data"))
        cluster = f"--cluster=grpc://{group.grpc[node]}"
        run_program(self._old / "kcctl", cluster, "cluster", "backup", str(backup))
        names = sorted(group.request("GET", "/connectors"))
        group.stop(node)
        shutil.copytree(group.folder / node, copy)
        run_program(self._new / "towpath-control-plane", f"--data-dir={copy}", f"--export-backup={export}")
        for file in (backup, export):
            with Group("", group.folder / f"restored-{file.stem}") as restored:
                restored.start(self._new, *NODES, backup=file)
                expect(
                    f"the connectors in {file.name}", sorted(restored.request("GET", "/connectors")), names
                )
                expect(
                    f"the slow run in {file.name}", [r["state"] for r in restored.runs("slow")], ["RUNNING"]
                )
        print("ok: an old backup and an old data directory are restored", flush=True)

    def _check_mixed_step(self, description: str) -> None:
        """Checks a step at which the leader is new, and some program is old."""
        expect("the leader's programs", self._group.programs[self._group.leader()], self._new)
        self._gate.check_closed()
        self._check_step(description)
        self._check_verdicts()

    def _roll_nodes(self) -> None:
        """Upgrades the nodes so that each release leads the other."""
        group = self._group
        leader = group.leader()
        first, second = (node for node in NODES if node != leader)
        group.restart(self._new, first)
        self._check_step("one new node")
        group.restart(self._new, second)
        self._check_step("two new nodes")
        group.restart(self._old, leader)
        self._check_mixed_step("a new leader with an old follower")
        group.restart(self._new, leader)
        self._check_mixed_step("new nodes with old workers")

    def roll(self) -> None:
        """Upgrades all programs but one, goes back, and then upgrades them all."""
        group = self._group
        first, last = WORKERS
        self._roll_nodes()
        group.restart(self._new, first)
        self._check_mixed_step("one new worker")
        self._gate.check_every_new_setting()

        group.restart(self._old, first, *NODES)
        self._check_step("old programs again")
        self._check_verdicts()

        group.restart(self._new, *NODES, first, last)
        group.await_protocol(self._new, NEW_PROTOCOL)
        self._gate.check_open()
        self._gate.check_old_worker_is_refused(
            last, self._topic, lambda: self._await_scheduled_run(after=self._last_scheduled_run())
        )
        self._check_step("new programs")

    def replace_all(self) -> None:
        group = self._group
        follower = next(node for node in NODES if node != group.leader())
        self._check_backups(follower)
        group.start(self._old, follower)

        group.kill_all()
        group.start(self._new, *PROCESSES)
        self._check_step("new programs on the data of killed old ones")

    def finish(self) -> None:
        group = self._group
        group.put("slow", self._sink("slow") | YEARLY)
        eventually_equal("the slow run", lambda: self._outcomes("slow"), ["SUCCEEDED"])
        for name in ("slow", "frequent"):
            expect(
                f"the lines that {name} lacks", len(LINES - distinct_lines(group.folder / f"{name}.txt")), 0
            )
        group.request("POST", "/connectors/between-runs/runs")
        eventually_equal(
            "the runs of between-runs", lambda: self._outcomes("between-runs"), ["SUCCEEDED"] * 2
        )
        expect("the records that a source read again", group.runs("between-runs")[-1]["records_read"], 0)
        # This precedes the verifications, which would clear a loss that the upgrade made up.
        self._check_verdicts()
        for copy in self._copies:
            copy.check_complete(self._releases)
        group.check_running()


ROLLING = "rolling"
OFFLINE = "offline"
SWITCH = "switch"
LOADS = "loads"
STANDALONE = "standalone"
CLUSTER_UPGRADES: dict[str, Callable[[Upgrade], None]] = {ROLLING: Upgrade.roll, OFFLINE: Upgrade.replace_all}
SCENARIOS = (ROLLING, OFFLINE, SWITCH, LOADS, CLICKHOUSE, STANDALONE)


def supported_scenarios(releases: Releases) -> list[str]:
    if releases.are_consecutive:
        return list(SCENARIOS)

    is_supported = {
        ROLLING: False,
        SWITCH: releases.can_replicate(),
        LOADS: releases.can_replicate("--ordered"),
        CLICKHOUSE: releases.can_replicate(CLICKHOUSE),
    }
    return [name for name in SCENARIOS if is_supported.get(name, True)]


def upgrade_cluster(
    servers: Servers, group: Group, releases: Releases, replace: Callable[[Upgrade], None]
) -> None:
    source, target = create_database(servers, POSTGRES), create_database(servers, POSTGRES)
    engines = [(POSTGRES, MARIADB), (MARIADB, POSTGRES)] if releases.can_replicate() else []
    print(f"the old programs create {len(engines)} pipelines with `kcctl replicate`")
    copies = [Copy(servers, group, *pair) for pair in engines]
    cluster = Upgrade(group, releases, source, copies)

    with ExitStack() as writers:
        for database in (source, *(copy.source for copy in copies)):
            writers.enter_context(steady_writes(database))
        cluster.prepare(target)
        replace(cluster)

    check_copy(source, target)
    cluster.finish()
    print("ok: the run and the copies are complete, and all connectors are healthy", flush=True)


def run_scenario(name: str, servers: Servers, folder: Path, releases: Releases) -> None:
    if name == CLICKHOUSE:
        upgrade_clickhouse_copies(servers, folder, releases)
    elif name == STANDALONE:
        upgrade_standalone(servers, folder, releases.old, releases.new)
    else:
        with Group(servers.addresses["KAFKA_BOOTSTRAP"], folder) as group:
            if name == SWITCH:
                switch_pipelines(servers, group, releases)
            elif name == LOADS:
                upgrade_during_loads(servers, group, releases)
            else:
                upgrade_cluster(servers, group, releases, CLUSTER_UPGRADES[name])


def upgrade(arguments: argparse.Namespace, folder: Path) -> None:
    releases = Releases.from_folders(arguments.old, arguments.programs)
    names = supported_scenarios(releases)
    if arguments.only:
        if arguments.only not in names:
            raise CheckError(
                f"the programs in {releases.old} support only these upgrades: {', '.join(names)}"
            )
        names = [arguments.only]

    servers = Servers(["kafka", POSTGRES, MARIADB, CLICKHOUSE])
    for name in names:
        print(f"\nupgrade: {name}", flush=True)
        run_scenario(name, servers, folder / name, releases)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description="Upgrades a cluster with CDC, schedules and a run in progress."
    )
    add = parser.add_argument
    # `tests/run` supplies the default.
    old_help = "the old programs (default: those of the previous release, which are built once)"
    add("--from", dest="old", type=Path, metavar="DIR", help=old_help)
    add("--only", choices=SCENARIOS, help="run only this kind of upgrade")
    run_test("upgrade", parser, upgrade)
