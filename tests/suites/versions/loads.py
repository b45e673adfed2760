"""A resumable load from PostgreSQL, whose queries depend on the server's version."""

import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.harness.checks import eventually, expect
from tests.harness.cluster import Cluster
from tests.harness.pipeline import SINK, SOURCE
from tests.harness.servers import Servers
from tests.suites.applications.copies import Copy, Ends

FIRST_VERSION = 14
TABLE = (
    "CREATE TABLE bulk (id int PRIMARY KEY, views int, body text) PARTITION BY RANGE (id)",
    "CREATE TABLE bulk_rows PARTITION OF bulk FOR VALUES FROM (1) TO (5000)",
    "CREATE TABLE bulk_empty PARTITION OF bulk FOR VALUES FROM (5000) TO (6000)",
    "ALTER TABLE bulk ALTER body SET STORAGE EXTERNAL",
    "INSERT INTO bulk SELECT n, 0, repeat(md5(n::text), 70) FROM generate_series(1, 3000) n",
)
# At this rate, the load would take over five minutes.
SLOW = {
    "byte.rate.limit": "20000",
    "copy.record.max.bytes": "16000",
    "copy.scan.min.bytes": "0",
    "copy.scan.max.ms": "500",
}


def await_progress(copy: Copy) -> dict[str, Any]:
    """Returns the table's status once the load has delivered rows after all earlier changes."""
    now = time.time()

    def current() -> dict[str, Any]:
        status = copy.pipeline.request("GET", SINK, "/copy")
        is_recent = (status.get("source_time_ms") or 0) > now * 1000
        return status["tables"][0] if is_recent and status["tables"] else {}

    before = eventually("a current status", current)["loaded_rows"]

    def later() -> dict[str, Any]:
        table = current()
        return table if table and table["loaded_rows"] not in (0, before) else {}

    return eventually("more loaded rows", later)


def check_resumable_load(servers: Servers, cluster: Cluster, folder: Path) -> None:
    folder.mkdir()
    with ExitStack() as cleanup:
        copy = Copy(servers, cluster, folder, cleanup, Ends())
        for statement in TABLE:
            copy.source.execute(statement)
        options = (f"--source-config={key}={value}" for key, value in SLOW.items())
        refusal = copy.pipeline.create(copy.source_url, copy.target_url, "--ordered", *options)
        expect("the error of kcctl replicate", refusal, None)
        await_progress(copy)

        copy.source.execute("DROP TABLE bulk_empty")
        await_progress(copy)
        copy.pipeline.request("POST", SOURCE, "/tasks/0/restart")
        table = await_progress(copy)
        expect("the restarts after a dropped partition and a new task", table["restart_reason"], None)

        copy.source.execute("VACUUM FULL bulk")
        eventually("the load to start over", lambda: await_progress(copy)["restarts"])
        table = await_progress(copy)
        expect(f"the restarts because {table['restart_reason']}", table["restarts"], 1)

        # These updates omit `body`, and move rows across the cursor.
        copy.source.execute("UPDATE bulk SET views = views + 1 WHERE id % 7 = 0")
        copy.pipeline.request("PATCH", SOURCE, "/config", {"byte.rate.limit": None})
        copy.check_equal()
