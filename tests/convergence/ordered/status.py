"""The status of an ordered copy, and the SQL that it advises."""

import re
from dataclasses import dataclass

from ..comparison import SqlClient
from ..pipeline import SINK, Pipeline
from .comparison import TABLES

# PostgreSQL does not log the changes of these tables completely, and Towpath never alters a source's table.
NEEDS_OPERATOR = f"""
    SELECT name FROM ({TABLES}) t WHERE relpersistence = 'u' OR relreplident <> 'f' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = t.oid AND indimmediate
            AND (indisreplident OR indisprimary AND relreplident = 'd'))"""
ADVISED_SQL = re.compile(r'`(ALTER TABLE (?:"[^"]*"|[^`"])*)`')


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


def read_status(pipeline: Pipeline) -> Status:
    status = pipeline.request("GET", SINK, "/copy")
    pending = [table for table in status["tables"] if table["state"] != "LIVE"]
    return Status(
        status["is_complete"],
        int(status["resync_id"]),
        float(status.get("source_time_ms") or 0) / 1000,
        [
            " ".join(filter(None, map(table.get, ("name", "state", "load", "reason", "fix"))))
            for table in pending
        ],
        [sql for table in pending for sql in ADVISED_SQL.findall(table.get("fix") or "")],
    )


def necessary_advice(status: Status, source: SqlClient) -> list[str]:
    """Returns the advised SQL for the tables that need an operator. All others must resume automatically."""
    if not status.advised_sql:
        return []
    tables = [f" {name} ".replace('"', "") for (name,) in source.query(NEEDS_OPERATOR)]
    return [sql for sql in status.advised_sql if any(name in sql.replace('"', "") for name in tables)]
