"""`tests/run soak`: pipelines, schedules and connector churn on a cluster without faults, and the night."""

import argparse
import itertools
import json
import os
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

from confluent_kafka import KafkaException

from tests.harness.checks import CheckError, eventually_equal, run_program, run_test
from tests.harness.comparison import connect_sql
from tests.harness.engines import MARIADB, POSTGRES
from tests.harness.json_http import HttpError
from tests.harness.servers import Servers
from tests.harness.tables import StatementError, TableName

from . import night
from .churn import PREFIX, Action, Churn
from .group import NODES, PROCESSES, Group
from .levels import compare_quarters, take_sample
from .workload import check_copy, create_database, file_sink, jdbc_connection, steady_writes

# A round of churn has seven steps, and ends with a sample.
STEP_SECONDS = 2.5
# Each quarter of the test needs a sample.
MIN_SAMPLES = 4
MINUTES_PER_PURGE = 20
MAX_ERROR_SHARE = 0.01
EVENTS_TOPIC = "postgres.public.events"
FILE_SINKS = ("file-sink", "scheduled-sink")
SCHEDULED = ("scheduled-source", "scheduled-sink")


class Soak:
    """Drives the churn, and records what it observes in `samples.jsonl`."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._started = time.monotonic()
        self._samples = [take_sample(group)]
        self._actions = self._errors = 0
        # The number of checks at which a steady connector was not healthy.
        self._unhealthy: Counter[str] = Counter()
        self._reported_broken: set[str] = set()

    def _minutes(self) -> float:
        return (time.monotonic() - self._started) / 60

    def _record(self, kind: str, value: object) -> None:
        line = {"time": time.strftime("%T"), "load": os.getloadavg()[0], kind: value}
        with (self._group.folder / "samples.jsonl").open("a") as file:
            print(json.dumps(line, default=str), file=file)

    def _attempt(self, action: Action) -> None:
        self._actions += 1
        try:
            action()
        except (HttpError, KafkaException, StatementError) as error:
            self._errors += 1
            self._record("error", str(error))

    def _check_verdicts(self) -> None:
        for name, health in self._group.verdicts().items():
            if health["verdict"] == "healthy":
                continue
            if not name.startswith(PREFIX):
                self._unhealthy[name] += 1
                self._record("unhealthy", {"name": name, **health})
            elif name.endswith("_broken"):
                self._reported_broken.add(name)

    def _sample(self) -> None:
        self._samples.append(take_sample(self._group))
        self._record("sample", self._samples[-1])

    def _elections(self) -> int:
        first, last = (max(self._samples[index][node]["term"] for node in NODES) for index in (0, -1))
        return int(last - first)

    def _purges(self) -> int:
        """Counts the purges of the node that had the fewest."""
        pairs = list(itertools.pairwise(self._samples))
        return min(sum(b[node]["entries"] < a[node]["entries"] for a, b in pairs) for node in NODES)

    def _print_progress(self, rounds: int) -> None:
        first, last = self._samples[0], self._samples[-1]
        cpu = sum(last[name]["cpu, s"] - first[name]["cpu, s"] for name in PROCESSES)
        memory = "/".join(f"{last[name]['memory, MB']:.0f}" for name in PROCESSES)
        print(
            f"{self._minutes():.0f} min: {rounds} rounds, {len(self._reported_broken)} broken connectors"
            f" reported, {last[NODES[0]]['last index']:.0f} entries, {self._purges()} purges,"
            f" {self._elections()} elections, {self._unhealthy.total()} unhealthy, {self._errors} errors,"
            f" {memory} MB, {cpu / 60 / self._minutes():.2f} cores",
            flush=True,
        )

    def run(self, churn: Churn, minutes: int) -> list[str]:
        """Returns the failed checks. Samples are taken between rounds, so that they are comparable."""
        printed_minute = 0
        for number in itertools.count(1):
            for step in churn.steps(number):
                for action in step:
                    self._attempt(action)
                time.sleep(STEP_SECONDS)
                self._attempt(self._check_verdicts)
            self._group.check_running()
            self._attempt(self._sample)
            if int(self._minutes()) > printed_minute:
                printed_minute = int(self._minutes())
                self._print_progress(number)
            if printed_minute >= minutes and number >= MIN_SAMPLES:
                break
        failures = compare_quarters(self._samples)
        failures += [f"{name} was not healthy at {count} checks" for name, count in self._unhealthy.items()]
        if self._elections():
            failures.append(f"the Raft term rose by {self._elections()}")
        if self._purges() < minutes // MINUTES_PER_PURGE:
            failures.append(f"the Raft log was purged only {self._purges()} times")
        if self._errors > self._actions * MAX_ERROR_SHARE:
            failures.append(f"{self._errors} of {self._actions} requests failed")
        return failures


def create_pipelines(group: Group, programs: Path, copies: dict[str, tuple[str, str]]) -> None:
    for name, (source, target) in copies.items():
        options = (f"--cluster=http://{group.http[NODES[0]]}", f"--from={source}", f"--to={target}")
        run_program(programs / "kcctl", "replicate", name, "--topic-per-table", "--wait", *options)
    every_minute = {"run.schedule": "* * * * *"}
    group.put("file-sink", file_sink(group.folder / "file-sink.txt", EVENTS_TOPIC))
    group.put("scheduled-sink", file_sink(group.folder / "scheduled-sink.txt", EVENTS_TOPIC) | every_minute)
    polling = {
        "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
        "table.whitelist": "events",
        "mode": "incrementing",
        "incrementing.column.name": "id",
        "topic.prefix": "polled.",
        # The idle period must end before the next poll finds new rows.
        "poll.interval.ms": "30000",
        "run.idle.ms": "2000",
    }
    group.put("scheduled-source", polling | jdbc_connection(copies[POSTGRES][0]) | every_minute)


def check_schedules(group: Group, minutes: int) -> list[str]:
    metrics, failures = group.metrics(NODES[0]), []
    for name in SCHEDULED:
        succeeded, failed, missed = (
            int(metrics[f'towpath_runs_{outcome}_total{{connector="{name}"}}'])
            for outcome in ("succeeded", "failed", "missed")
        )
        summary = f"{name}: {succeeded} runs succeeded, {failed} failed, {missed} were missed"
        print(summary)
        if failed or missed or succeeded < minutes - 1:
            failures.append(summary)
    return failures


def check_file(path: Path, source: str) -> None:
    def missing_events() -> int:
        values = (json.loads(line) for line in path.read_text().split("\n")[:-1] if line != "null")
        rows = (value["payload"]["after"] for value in values)
        return len(events - {str(row["id"]) for row in rows if row})

    with closing(connect_sql(source)) as client:
        events = {row["id"] for row in client.read(TableName("public", "events")).rows}
    eventually_equal(f"the events that {path.name} lacks", missing_events, 0)
    print(f"{path.name} has all {len(events)} events")


def soak_cluster(arguments: argparse.Namespace, folder: Path) -> None:
    servers = Servers(["kafka", POSTGRES, MARIADB])
    copies = {
        source: (create_database(servers, source), create_database(servers, target))
        for source, target in ((POSTGRES, MARIADB), (MARIADB, POSTGRES))
    }
    postgres, mariadb = copies[POSTGRES][0], copies[MARIADB][0]
    with Group(servers.addresses["KAFKA_BOOTSTRAP"], folder) as group:
        group.start(arguments.programs, *PROCESSES)
        with steady_writes(postgres), steady_writes(mariadb):
            create_pipelines(group, arguments.programs, copies)
            failures = Soak(group).run(Churn(group, servers, postgres), arguments.minutes)
        failures += check_schedules(group, arguments.minutes)
        try:
            for source, target in copies.values():
                check_copy(source, target)
            print("both copies equal their sources")
            for name in FILE_SINKS:
                check_file(folder / f"{name}.txt", postgres)
        except CheckError as error:
            failures.append(str(error))
    if failures:
        raise CheckError("\n  ".join(["these checks failed; see samples.jsonl:", *failures]))


def soak(arguments: argparse.Namespace, folder: Path) -> None:
    parts = {"cluster": soak_cluster, "night": night.run}
    for name, part in parts.items():
        if arguments.only in (None, name):
            part(arguments, folder)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Checks a cluster and an unattended copy over time.")
    parser.add_argument("--minutes", type=int, default=60, help="the duration of each part (60)")
    parser.add_argument("--only", choices=("cluster", "night"), help="run one part (both, in turn)")
    run_test("soak", parser, soak)
