"""Runs all cases on one worker: first the sources, then their databases' changes, then the sinks."""

import re
import secrets
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from tests.harness.checks import DEADLINE
from tests.harness.cluster import Cluster
from tests.harness.engines import SOURCES, family
from tests.harness.json_http import HttpError, request
from tests.harness.pipeline import sink_offsets
from tests.harness.servers import Servers
from tests.harness.topics import Offsets, Topics
from tests.harness.waiting import wait_until

from . import records
from .case_files import FOLDER, Case
from .old_defaults import with_old_defaults
from .targets import Target, Targets, jdbc_url

INPUTS = FOLDER / "inputs"
NATIVE = {"java.host": "none"}


class Trial:
    def __init__(self, servers: Servers, cluster: Cluster, folder: Path, cleanup: ExitStack) -> None:
        self._servers, self._cluster = servers, cluster
        self._tag = f"b{secrets.token_hex(4)}"
        self._kafka = servers.addresses["KAFKA_BOOTSTRAP"]
        self._topics = Topics(self._kafka)
        cleanup.callback(self._topics.delete_containing, self._tag)
        self._targets = Targets(servers, folder, cleanup)
        self._outputs: dict[str, Target] = {}
        self._engines = [engine for engine in SOURCES if engine in servers.names]
        self._registry = servers.addresses.get("SCHEMA_REGISTRY_URL", "")
        self._variables = servers.addresses | {
            "database": self._tag,
            "inputs": str(INPUTS),
            "registry": self._registry.split("/apis/")[0],
        }
        for engine in self._engines:
            self._variables[engine] = jdbc_url(cleanup.enter_context(servers.database(engine, self._tag)))
        # Why a case did not finish, by its name.
        self.errors: dict[str, str] = {}

    def run(self, cases: list[Case]) -> dict[str, str]:
        """Returns the output of each case that has finished."""
        sources, sinks = ([case for case in cases if case.is_source == wanted] for wanted in (True, False))
        self._execute("tables")
        for case in sources:
            self._create(case, {})
        self._await(sources, lambda case, ends: self._missing_records(case, ends, case.record_counts[0]))
        self._execute("changes")
        self._await(sources, lambda case, ends: self._missing_records(case, ends, case.record_counts[-1]))
        copies = [case for case in sinks if "test.replicate" in case.keys]
        sinks = [case for case in sinks if case not in copies]
        for case in sinks:
            self._create_sink(case)
        self._await(sinks, self._uncommitted_records)
        for case in copies:
            self._replicate(case)
        return self._read([case for case in cases if case.name not in self.errors])

    def _name(self, case: Case) -> str:
        return f"{self._tag}_{case.name}"

    def _is_output(self, case: Case, topic: str) -> bool:
        return topic.split(".")[0] == self._name(case) and not topic.endswith(".input")

    def _is_input(self, case: Case, topic: str) -> bool:
        source = f"{self._tag}_{case.keys['test.input']}."
        return topic == f"{self._name(case)}.input" or (topic.startswith(source) and topic.endswith(".items"))

    def _execute(self, script: str) -> None:
        for engine in self._engines:
            text = (INPUTS / f"{family(engine)}-{script}.sql").read_text(encoding="utf-8")
            self._servers.execute(engine, self._tag, *filter(None, text.split(";\n")))

    def _create(self, case: Case, more: dict[str, str]) -> None:
        variables = self._variables | {"name": self._name(case)}
        if case.name in self._outputs:
            variables["target"] = self._outputs[case.name].address
        config = {
            key: re.sub(r"\{\{(\w+)\}\}", lambda found: variables[found[1]], value)
            for key, value in case.keys.items()
            if not key.startswith("test.")
        }
        config = with_old_defaults(NATIVE | config | more)
        try:
            self._cluster.request("PUT", f"/connectors/{self._name(case)}/config", config)
        except HttpError as error:
            self.errors[case.name] = str(error)

    def _create_sink(self, case: Case) -> None:
        name, source, kind = self._name(case), case.keys["test.input"], case.keys["test.output"]
        if source in self.errors:
            self.errors[case.name] = f"its source {source} did not finish"
            return
        self._outputs[case.name] = self._targets.create(kind, name)
        if table := case.keys.get("test.table"):
            self._servers.execute(kind, name, table)
        if source.endswith(".json"):
            topics = [f"{name}.input"]
            self._topics.create(topics[0], 1, {"retention.ms": "-1"})
            records.produce(self._kafka, topics[0], INPUTS / source)
        else:
            topics = [topic for topic in self._topics.names(self._tag) if self._is_input(case, topic)]
        self._create(case, {"topics": ",".join(topics)})

    def _replicate(self, case: Case) -> None:
        target = self._targets.create(case.keys["test.output"], self._name(case))
        self._outputs[case.name] = target
        # Another name than the case's, so that the stream is not recorded.
        pipeline = f"{self._name(case)}_copy"
        source = self._servers.url(case.keys["test.input"], self._tag)
        options = [f"--from={source}", f"--to={target.address}", *case.keys["test.replicate"].split()]
        result = self._cluster.kcctl("replicate", pipeline, "--ordered", "--wait", *options)
        if result.returncode:
            self.errors[case.name] = result.stdout
            return
        found = self._cluster.request("GET", f"/connectors/{pipeline}-sink/config")["connector.class"]
        if found != case.keys["connector.class"]:
            self.errors[case.name] = f"its sink is {found}"

    def _missing_records(self, case: Case, ends: Offsets, expected: int) -> str | None:
        count = sum(end for (topic, _), end in ends.items() if self._is_output(case, topic))
        return f"it wrote {count} of {expected} records" if count < expected else None

    def _uncommitted_records(self, case: Case, ends: Offsets) -> str | None:
        committed = sink_offsets(self._cluster.request("GET", f"/connectors/{self._name(case)}/offsets"))
        wanted = {partition: end for partition, end in ends.items() if self._is_input(case, partition[0])}
        return None if committed and committed == wanted else f"it committed {committed} instead of {wanted}"

    def _await(self, cases: list[Case], remaining_work: Callable[[Case, Offsets], str | None]) -> None:
        pending = {case.name: "" for case in cases if case.name not in self.errors}

        def have_finished() -> bool:
            ends = self._topics.end_offsets(self._tag)
            listed = self._cluster.request("GET", "/connectors?expand=status")
            for case in [each for each in cases if each.name in pending]:
                del pending[case.name]
                status = listed.get(self._name(case), {}).get("status")
                units = [status["connector"], *status["tasks"]] if status else []
                traces = " ".join(unit.get("trace") or "" for unit in units)
                if any(unit["state"] == "FAILED" for unit in units):
                    self.errors[case.name] = traces
                elif work := remaining_work(case, ends):
                    pending[case.name] = f"{work} {traces}"
            return not pending

        wait_until(have_finished, DEADLINE)
        self.errors |= pending

    def _read(self, cases: list[Case]) -> dict[str, str]:
        topics = records.consume(self._kafka, self._topics.end_offsets(self._tag))
        subjects = sorted(request("GET", f"{self._registry}/subjects")) if self._registry else []
        outputs = {}
        for case in cases:
            has_registry = any(key.endswith("registry.url") for key in case.keys)
            printer = records.Printer(self._variables["registry"] if has_registry else None)
            lines = [] if case.is_source else self._outputs[case.name].read()
            for topic in sorted(each for each in topics if self._is_output(case, each)):
                lines += [f"topic {topic}", *printer.records(topics[topic])]
            lines += [f"subject {subject}" for subject in subjects if self._is_output(case, subject)]
            text = "\n".join([*lines, *printer.schemas()]).rstrip("\n")
            outputs[case.name] = text.replace(self._name(case), "NAME").replace(self._tag, "RUN")
            if not text:
                self.errors[case.name] = "it wrote nothing"
        return outputs
