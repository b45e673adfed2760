"""Runs a case's pipeline as its operator would: with `kcctl` on Kafka, or as `towpath replicate`."""

import shutil
import sqlite3
import tempfile
from abc import ABC, abstractmethod
from compression import zstd
from contextlib import closing
from pathlib import Path
from typing import Any, override

from tests.harness.json_http import HttpError
from tests.harness.local_server import LocalProcess
from tests.harness.pipeline import SINK, SOURCE, Pipeline
from tests.harness.topics import Topics
from tests.harness.waiting import wait_until

from .model import Rules

# Short checks let the source see the states within a migration.
SETTINGS = "--source-config=copy.catalog.interval.ms=100"
START_SECONDS = 120


class ReplicateProcess(LocalProcess):
    @property
    def data_folder(self) -> Path:
        return self._visible_disk / "data"

    @property
    def is_spawned(self) -> bool:
        return bool(self._processes)

    @override
    def request(self, method: str, path: str, body: object = None) -> Any:
        """A stopped process has no connectors, so a case need not stop them when it ends."""
        return super().request(method, path, body) if self.is_spawned or path != "/connectors" else []


class Operator(ABC):
    """The methods that take rules return the command's output if it refuses them."""

    def __init__(self, pipeline: Pipeline, source_url: str, target_url: str) -> None:
        self._pipeline = pipeline
        self._command = ["replicate", pipeline.name, f"--from={source_url}", f"--to={target_url}", SETTINGS]

    @abstractmethod
    def create(self, rules: Rules) -> str | None: ...

    @abstractmethod
    def change(self, earlier: Rules, rules: Rules) -> str | None: ...

    @abstractmethod
    def stop(self) -> None: ...

    @abstractmethod
    def start(self, rules: Rules) -> str | None: ...

    @abstractmethod
    def lose_state(self) -> None:
        """Leaves only the target."""

    @abstractmethod
    def read_stream(self) -> list[bytes]:
        """Returns what the pipeline has stored outside the target, without compression. Call `stop` first."""


class KafkaOperator(Operator):
    def __init__(self, pipeline: Pipeline, source_url: str, target_url: str, topics: Topics) -> None:
        super().__init__(pipeline, source_url, target_url)
        self._topics = topics

    def _kcctl(self, *arguments: str) -> str | None:
        output = self._pipeline.cluster.kcctl(*arguments)
        return output.stdout if output.returncode else None

    def create(self, rules: Rules) -> str | None:
        return self._kcctl(*self._command, "--ordered", "--adopt", *rules.options())

    def change(self, earlier: Rules, rules: Rules) -> str | None:
        return self._kcctl(
            "patch", "pipeline", self._pipeline.name, *rules.options(earlier, "--remove-tables")
        )

    def stop(self) -> None:
        self._pipeline.stop(SOURCE)

    @override
    def start(self, rules: Rules) -> None:
        self._pipeline.request("PUT", SOURCE, "/resume")

    def lose_state(self) -> None:
        failure = self._kcctl("delete", "pipeline", self._pipeline.name, "--yes")
        assert failure is None, failure

    def read_stream(self) -> list[bytes]:
        return [record.value or b"" for record in self._topics.records(f"{self._pipeline.name}.ordered")]


class LocalOperator(Operator):
    def __init__(self, pipeline: Pipeline, source_url: str, target_url: str) -> None:
        super().__init__(pipeline, source_url, target_url)
        assert isinstance(pipeline.cluster, ReplicateProcess)
        self._process = pipeline.cluster

    def _run(self, options: list[str]) -> str | None:
        process = self._process
        process.arguments = [*self._command, f"--rest-port={process.rest_port}", *options]
        process.spawn()
        if not wait_until(lambda: process.exited_processes() or self._has_sink(), START_SECONDS):
            raise TimeoutError(f"towpath replicate has not started: {process.output()}")
        if not process.exited_processes():
            return None
        output = process.output()
        process.reap()
        return output

    def _has_sink(self) -> bool:
        try:
            return f"{self._pipeline.name}-{SINK}" in self._process.request("GET", "/connectors")
        except HttpError:
            return False

    def create(self, rules: Rules) -> str | None:
        return self._run(rules.options())

    def change(self, earlier: Rules, rules: Rules) -> str | None:
        self.stop()
        return self._run(list(dict.fromkeys([*rules.options(), *rules.options(earlier)])))

    def stop(self) -> None:
        if self._process.is_spawned:
            self._process.reap()

    def start(self, rules: Rules) -> str | None:
        return self._run(rules.options())

    def lose_state(self) -> None:
        shutil.rmtree(self._process.data_folder)

    def read_stream(self) -> list[bytes]:
        folder = self._process.data_folder
        found = [path.read_bytes() for path in folder.rglob("*") if path.is_file()]
        # Opening the log would recover it, which is the next start's job.
        with tempfile.TemporaryDirectory() as copy:
            shutil.copytree(
                folder / "log", copy, dirs_exist_ok=True, ignore=shutil.ignore_patterns("reserve")
            )
            with closing(sqlite3.connect(f"{copy}/log.db")) as log:
                tables = log.execute(
                    "SELECT name FROM sqlite_schema WHERE name LIKE 'records%' AND type = 'table'"
                )
                for (name,) in tables.fetchall():
                    found += [zstd.decompress(frame) for (frame,) in log.execute(f"SELECT frame FROM {name}")]
        return found
