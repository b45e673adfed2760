"""The status of an ordered copy, its reloads, and the SQL that it advises."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from ..comparison import SqlClient
from ..engines import POSTGRES
from ..pipeline import SINK, Pipeline
from .comparison import TABLES

# PostgreSQL does not log the changes of these tables completely, and Towpath never alters a source's table.
NEEDS_OPERATOR = f"""
    SELECT name FROM ({TABLES}) t WHERE relpersistence = 'u' OR relreplident <> 'f' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = t.oid AND indimmediate
            AND (indisreplident OR indisprimary AND relreplident = 'd'))"""
ADVISED_SQL = re.compile(r'`(ALTER TABLE (?:"[^"]*"|[^`"])*)`')
RELOAD = re.compile("table needs a load|table parked")


@dataclass(frozen=True)
class Status:
    is_complete: bool
    resync_id: int
    # The time of the source's state that the live tables have, in seconds since the epoch.
    source_time: float
    # Describes the tables that are not live.
    pending: list[str]
    advised_sql: list[str]

    def has_reached(self, time: float) -> bool:
        return self.is_complete and self.source_time >= time


def read_status(pipeline: Pipeline, sinks: Sequence[str] = ()) -> Status:
    """Combines the statuses of these sinks, or else of all."""
    statuses = [pipeline.request("GET", sink, "/copy") for sink in sinks or pipeline.sinks]
    pending = [
        {**table, "sink": each["sink"]}
        for each in statuses
        for table in each["tables"]
        if table["state"] != "LIVE"
    ]
    return Status(
        all(each["is_complete"] for each in statuses),
        min(int(each["resync_id"]) for each in statuses),
        min(float(each.get("source_time_ms") or 0) for each in statuses) / 1000,
        [
            " ".join(filter(None, map(table.get, ("sink", "name", "state", "load", "reason", "fix"))))
            for table in pending
        ],
        list(dict.fromkeys(sql for table in pending for sql in ADVISED_SQL.findall(table.get("fix") or ""))),
    )


class ReloadWatch:
    """Finds reloads in the workers' logs, because a short one can pass between two reads of the status."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline
        self._offsets = {path: path.stat().st_size for path in pipeline.cluster.worker_logs()}

    def take(self) -> list[str]:
        """Returns the lines about reloaded or parked tables since the previous call."""
        lines: list[str] = []
        for path in self._pipeline.cluster.worker_logs():
            with path.open("rb") as log:
                log.seek(self._offsets.get(path, 0))
                lines += log.read().decode(errors="replace").splitlines()
                self._offsets[path] = log.tell()
        return [line for line in lines if f"{self._pipeline.name}-{SINK}" in line and RELOAD.search(line)]


def necessary_advice(status: Status, source: SqlClient) -> list[str]:
    """Returns the advised SQL for the tables that need an operator. All others must resume automatically."""
    if not status.advised_sql or source.engine != POSTGRES:
        return []
    tables = [f" {name} ".replace('"', "") for (name,) in source.query(NEEDS_OPERATOR)]
    return [sql for sql in status.advised_sql if any(name in sql.replace('"', "") for name in tables)]
