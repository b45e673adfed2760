"""`tests/run upgrade`: replaces the programs of a working cluster, one at a time and all at once."""

import argparse
import itertools
import json
import secrets
import shutil
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from tests.harness.checks import eventually, eventually_equal, expect, run_program, run_test
from tests.harness.engines import CLICKHOUSE, MARIADB, POSTGRES
from tests.harness.servers import Servers

from .clickhouse import can_copy_to_clickhouse, upgrade_clickhouse_copies
from .copies import Copy, can_replicate
from .group import NODES, PROCESSES, WORKERS, Group
from .loads import can_order, upgrade_during_loads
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

    def __init__(self, group: Group, old: Path, new: Path, copies: list[Copy]) -> None:
        self._group, self._old, self._new, self._copies = group, old, new, copies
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

    def prepare(self, source: str, target: str) -> None:
        group, topic = self._group, self._topic
        group.start(self._old, *PROCESSES)
        group.put("cdc-source", postgres_cdc(source, topic, "public.events,public.accounts"))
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

    def _check_step(self, description: str) -> None:
        """Checks both versions of kcctl against every node, the schedules, and that no node is stuck."""
        group = self._group
        last_run = max((run["number"] for run in group.runs("frequent")), default=0)
        for programs, node in itertools.product((self._old, self._new), NODES):
            self._check_kcctl(programs, f"http://{group.http[node]}")
            self._check_kcctl(programs, f"grpc://{group.grpc[node]}")
        eventually(
            "a new scheduled run to succeed",
            lambda: [
                r for r in group.runs("frequent") if r["number"] > last_run and r["state"] == "SUCCEEDED"
            ],
        )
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
        group.check_running()
        print(f"ok: {description}", flush=True)

    def _check_verdicts(self, may_be_partial: bool) -> None:
        def unexpected() -> list[object]:
            return [
                health
                for health in self._group.verdicts().values()
                if health["verdict"] != "healthy" or (health["is_partial"] and not may_be_partial)
            ]

        eventually_equal("the verdicts that are unhealthy or partial", unexpected, [])

    def _restart(self, name: str, programs: Path) -> None:
        self._group.stop(name)
        self._group.start(programs, name)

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

    def roll(self) -> None:
        """Upgrades the nodes and then the workers, so that each version leads the other."""
        leader = self._group.leader()
        first, second = (node for node in NODES if node != leader)
        self._check_backups(first)
        self._group.start(self._new, first)
        self._check_step("one new node")
        self._restart(second, self._new)
        self._check_step("two new nodes")
        self._restart(leader, self._old)
        expect("the old node leads", self._group.leader() == leader, False)
        self._check_step("a new leader with an old follower")
        self._restart(leader, self._new)
        self._check_step("new nodes with old workers")
        for worker in WORKERS:
            self._check_verdicts(may_be_partial=True)
            self._restart(worker, self._new)
            self._check_step(f"{worker} is new")

    def replace_all(self) -> None:
        self._group.kill_all()
        self._group.start(self._new, *PROCESSES)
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
        self._check_verdicts(may_be_partial=False)
        for copy in self._copies:
            copy.check_complete(self._old, self._new)
        group.check_running()


SWITCH = "switch"
LOADS = "loads"
STANDALONE = "standalone"
SCENARIOS: dict[str, Callable[[Upgrade], None]] = {"rolling": Upgrade.roll, "offline": Upgrade.replace_all}


def upgrade(arguments: argparse.Namespace, folder: Path) -> None:
    servers = Servers(["kafka", POSTGRES, MARIADB, CLICKHOUSE])
    engines = [(POSTGRES, MARIADB), (MARIADB, POSTGRES)] if can_replicate(arguments.old) else []
    print(f"the old programs create {len(engines)} pipelines with `kcctl replicate`")
    if arguments.only == SWITCH or (engines and not arguments.only):
        print("\nswitch to the ordered format", flush=True)
        with Group(servers.addresses["KAFKA_BOOTSTRAP"], folder / SWITCH) as group:
            switch_pipelines(servers, group, arguments.old, arguments.programs)
    if arguments.only == LOADS or (engines and not arguments.only and can_order(arguments.old)):
        print("\nupgrade during loads", flush=True)
        with Group(servers.addresses["KAFKA_BOOTSTRAP"], folder / LOADS) as group:
            upgrade_during_loads(servers, group, arguments.old, arguments.programs)
    if arguments.only == CLICKHOUSE or (
        engines and not arguments.only and can_copy_to_clickhouse(arguments.old)
    ):
        print("\nupgrade of ClickHouse copies", flush=True)
        upgrade_clickhouse_copies(servers, folder / CLICKHOUSE, arguments.old, arguments.programs)
    if arguments.only in (None, STANDALONE):
        print("\nupgrade of `towpath standalone`", flush=True)
        upgrade_standalone(servers, folder / STANDALONE, arguments.old, arguments.programs)
    for name in (name for name in SCENARIOS if arguments.only in (None, name)):
        print(f"\n{name} upgrade", flush=True)
        source, target = create_database(servers, POSTGRES), create_database(servers, POSTGRES)
        with Group(servers.addresses["KAFKA_BOOTSTRAP"], folder / name) as group:
            copies = [Copy(servers, group, *pair) for pair in engines]
            cluster = Upgrade(group, arguments.old, arguments.programs, copies)
            with ExitStack() as writers:
                for database in (source, *(copy.source for copy in copies)):
                    writers.enter_context(steady_writes(database))
                cluster.prepare(source, target)
                SCENARIOS[name](cluster)
            check_copy(source, target)
            cluster.finish()
            print("ok: the run and the copies are complete, and all connectors are healthy", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description="Upgrades a cluster with CDC, schedules and a run in progress."
    )
    add = parser.add_argument
    add("--from", dest="old", type=Path, required=True, metavar="DIR", help="the programs of the old version")
    add(
        "--only",
        choices=[*SCENARIOS, SWITCH, LOADS, CLICKHOUSE, STANDALONE],
        help="run only this kind of upgrade",
    )
    run_test("upgrade", parser, upgrade)
