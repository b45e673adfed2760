"""The connectors that `kcctl replicate` creates, as their operator sees and controls them."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from .advice import Reason
from .cluster import Cluster
from .json_http import HttpError
from .topics import Offsets
from .waiting import wait_until

SOURCE, SINK = "source", "sink"


@dataclass(frozen=True)
class UnitStatus:
    """The status of a connector or of one of its tasks."""

    side: str
    task: int | None
    state: str
    worker: str | None
    trace: str

    @property
    def has_error(self) -> bool:
        return self.state == "FAILED" or bool(self.trace)

    def __str__(self) -> str:
        unit = self.side if self.task is None else f"{self.side} task {self.task}"
        return f"{unit}: {self.state} {self.trace}".strip()


def sink_offsets(response: dict[str, Any]) -> Offsets:
    return {
        (each["partition"]["kafka_topic"], int(each["partition"]["kafka_partition"])): int(
            each["offset"]["kafka_offset"]
        )
        for each in response["offsets"]
        if each["offset"]
    }


def sink_name(index: int) -> str:
    """Returns the side of the sink for this `--to`, counted from 0."""
    return f"{SINK}-{index + 1}" if index else SINK


class Pipeline:
    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name = cluster, name
        self.sinks = [SINK]

    def create(self, source_url: str, target_url: str, *options: str) -> str | None:
        """Returns the command's output if it failed."""
        result = self.cluster.kcctl(
            "replicate", self.name, "--from", source_url, "--to", target_url, *options
        )
        return result.stdout if result.returncode else None

    def request(self, method: str, side: str, path: str = "", body: object = None) -> Any:  # noqa: ANN401
        """Repeats the request while the cluster is unavailable, or a new connector has no status yet."""
        answers = []

        def is_answered() -> bool:
            try:
                answers.append(self.cluster.request(method, f"/connectors/{self.name}-{side}{path}", body))
            except HttpError as error:
                if error.status not in (404, 409, 503, 504):
                    raise
            return bool(answers)

        if not wait_until(is_answered, 60):
            raise TimeoutError(f"the cluster keeps refusing {method} /connectors/{self.name}-{side}{path}")
        return answers[0]

    def status(self, sides: tuple[str, ...] = (SOURCE, SINK)) -> list[UnitStatus]:
        units = []
        for side in sides:
            status = self.request("GET", side, "/status")
            for unit in (status["connector"], *status["tasks"]):
                task = int(unit["id"]) if "id" in unit else None
                units.append(
                    UnitStatus(side, task, unit["state"], unit.get("worker_id"), unit.get("trace") or "")
                )
        return units

    def reasons(self, sinks: Sequence[str] = ()) -> list[Reason]:
        """Returns why the source and these sinks, or else all sinks, are not healthy."""
        return [
            Reason(f"{self.name}-{side}", reason["code"], reason["message"], reason.get("fix") or "")
            for side in (SOURCE, *(sinks or self.sinks))
            if (health := self.request("GET", side, "/health"))["verdict"] != "healthy"
            for reason in health["reasons"]
            if reason["severity"] != "notice"
        ]

    def patch(self, side: str, key: str, value: str) -> None:
        self.request("PATCH", side, "/config", {key: value})

    def stop(self, *sides: str) -> None:
        for side in sides:
            self.request("PUT", side, "/stop")
        wait_until(lambda: all(unit.state == "STOPPED" for unit in self.status(sides)), 20)

    def kill_worker(self, side: str) -> None:
        self.cluster.kill_worker(self.status((side,))[-1].worker)

    def table_read(self) -> str | None:
        """Describes the source's snapshot or backfill, if one is in progress."""
        for unit in self.request("GET", SOURCE, "/diagnostics")["units"]:
            if snapshot := (unit.get("progress") or {}).get("snapshot"):
                return f"the source reports a snapshot: {snapshot}"
        offsets = json.dumps(self.request("GET", SOURCE, "/offsets"), default=str)
        return f"the source's offset has a backfill: {offsets}" if "incremental_snapshot" in offsets else None

    def past_failures(self) -> list[str]:
        return [
            f"the {side} failed earlier: {failure['message']}"
            for side in (SOURCE, *self.sinks)
            for unit in self.request("GET", side, "/diagnostics")["units"]
            for failure in unit["failures"]
        ]

    def committed_offsets(self) -> Offsets:
        return sink_offsets(self.request("GET", SINK, "/offsets"))

    def delete(self) -> None:
        """Stops the tasks first, so that they do not create again what the caller drops next."""
        existing = self.cluster.request("GET", "/connectors")
        sides = tuple(side for side in (SOURCE, *self.sinks) if f"{self.name}-{side}" in existing)
        self.stop(*sides)
        if self.cluster.owns_pipeline():
            return
        for side in sides:
            self.request("DELETE", side)
