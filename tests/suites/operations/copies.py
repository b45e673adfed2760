"""Pipelines that an old `kcctl replicate` creates, and whose sinks keep their offsets in their targets."""

import secrets
from contextlib import closing
from pathlib import Path

from tests.harness.checks import eventually, eventually_equal, expect, run_program
from tests.harness.cluster import topic_per_table
from tests.harness.comparison import compare, connect_sql
from tests.harness.servers import Servers

from .group import NODES, Group
from .releases import Releases
from .workload import check_copy, create_database


class Copy:
    def __init__(self, servers: Servers, group: Group, source: str, target: str) -> None:
        self.source, self.target = create_database(servers, source), create_database(servers, target)
        self._group, self._name = group, f"{source}_{secrets.token_hex(4)}"

    def _kcctl(self, programs: Path, *arguments: str) -> str:
        return run_program(programs / "kcctl", f"--cluster=http://{self._group.http[NODES[0]]}", *arguments)

    def _query(self, statement: str) -> object:
        with closing(connect_sql(self.target)) as client:
            return client.query(statement)[0][0]

    def create(self, programs: Path) -> None:
        """With two tasks, an old and a new worker can share the table of offsets."""
        ends = (f"--from={self.source}", f"--to={self.target}")
        options = (*topic_per_table(programs), "--tasks=2", "--wait")
        self._kcctl(programs, "replicate", self._name, *ends, *options)
        # A sink that lost its position, or a source that read the table again, would overwrite this.
        with closing(connect_sql(self.target)) as client:
            client.execute("UPDATE events SET note = 'edited' WHERE id = 1")

    def check_progress(self) -> None:
        offset = "SELECT max(next_offset) FROM towpath_offsets"
        before = self._query(offset)
        eventually(f"{self._name} to store a later offset", lambda: self._query(offset) != before)

    def switch(self, programs: Path) -> None:
        expect("`get` lists the pipeline", self._name in self._kcctl(programs, "get", "pipelines"), True)
        self._kcctl(programs, "patch", "pipeline", self._name, "--ordered", "--wait")
        self._kcctl(programs, "verify", f"{self._name}-source", f"--sink={self._name}-sink")

    def check_complete(self, releases: Releases) -> None:
        """Call it after the last write."""
        expect("the edited row", self._query("SELECT note FROM events WHERE id = 1"), "edited")
        eventually_equal(
            f"the differences of {self._name}", lambda: len(compare(self.source, self.target)), 1
        )
        verify = ("verify", f"{self._name}-source", f"--sink={self._name}-sink")
        self._kcctl(releases.new, *verify, "--repair")
        check_copy(self.source, self.target)
        self._kcctl(releases.oldest_client, *verify)
