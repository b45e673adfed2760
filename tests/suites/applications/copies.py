"""An application's database and its ordered copies. In PostgreSQL, their owner is no superuser."""

import secrets
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.harness.checks import CheckError, eventually_equal, expect, run_program
from tests.harness.cluster import Cluster
from tests.harness.comparison import connect_sql
from tests.harness.engines import POSTGRES
from tests.harness.json_http import request
from tests.harness.ordered.status import ReloadWatch, necessary_advice, read_status
from tests.harness.ordered.targets import ClickHouseTarget, SearchTarget, SqlTarget, new_target
from tests.harness.pipeline import Pipeline, sink_name
from tests.harness.servers import Servers
from tests.harness.verification import EQUAL, verify_once
from tests.suites.convergence.observer.sources import Sources
from tests.suites.convergence.ordered.originals import Original

OWNER = "app"


def say(text: str) -> None:
    print(f"  {time.strftime('%T', time.gmtime())} {text}", flush=True)


@dataclass(frozen=True)
class Ends:
    source: str = POSTGRES
    targets: tuple[str, ...] = (POSTGRES,)
    postgres_options: str = ""
    casts: tuple[str, ...] = ()


class Copy:
    def __init__(
        self,
        servers: Servers,
        cluster: Cluster,
        folder: Path,
        cleanup: ExitStack,
        ends: Ends,
        sources: Sources | None = None,
    ) -> None:
        self.servers, self.folder, self.cleanup = servers, folder, cleanup
        name = f"{folder.name.replace('-', '_')}_{secrets.token_hex(2)}"
        self.target_database = f"{name}_copy"
        self._casts = ends.casts
        self.settings: tuple[str, ...] = ()
        # The size of a generated database, in pgbench's units of 100,000 rows.
        self.scale = 1

        def create(host: Servers, engine: str, database: str) -> str:
            options = f"OWNER {OWNER} {ends.postgres_options}" if engine == POSTGRES else ""
            cleanup.enter_context(host.database(engine, database, options))
            return host.url(engine, database, OWNER)

        self.source_url = create(sources or servers, ends.source, name)
        self._towpath_url = sources.towpath_url(ends.source, name, OWNER) if sources else self.source_url
        self.targets = [
            new_target(engine, create(servers, engine, self.target_database), sink_name(index))
            for index, engine in enumerate(ends.targets)
        ]
        self.target_url = self.targets[0].url
        self.source = cleanup.enter_context(closing(connect_sql(self.source_url)))
        self.pipeline = Pipeline(cluster, name)
        self.pipeline.sinks = [target.sink for target in self.targets]
        cleanup.callback(self.pipeline.delete)
        self._script_statements = self._further_fixes = 0
        self.contents = ""

    def reconnect(self) -> None:
        self.source = self.cleanup.enter_context(closing(connect_sql(self.source_url)))

    def start(self) -> None:
        """Runs the command. If it prints a script, runs that, and the same command once more."""
        result = self._replicate()
        if result.returncode and result.stdout.startswith("--"):
            script = self.folder / "prepare.sql"
            script.write_text(result.stdout)
            run_program("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-f", str(script), self.source_url)
            self._script_statements = sum(line.endswith(";") for line in result.stdout.splitlines())
            say(f"ran the printed script, {script}")
            result = self._replicate()
        if result.returncode:
            raise CheckError(f"kcctl replicate failed: {result.stdout}{result.stderr}")
        say("the first copy is complete")

    def options(self) -> tuple[str, ...]:
        has_search = any(isinstance(target, SearchTarget) for target in self.targets)
        return (
            # The copies are compared whole, including the applications' password columns.
            *(["--mask=*.*=none"] if has_search else []),
            f"--from={self._towpath_url}",
            *(f"--to={target.url}" for target in self.targets),
            *(f"--cast={rule}" for rule in self._casts),
            *self.settings,
            "--ordered",
        )

    def _replicate(self) -> subprocess.CompletedProcess[str]:
        arguments = (self.pipeline.name, *self.options(), "--wait")
        result = self.pipeline.cluster.kcctl("replicate", *arguments, stderr=subprocess.PIPE)
        with (self.folder / "kcctl.log").open("a") as log:
            log.write(result.stderr + result.stdout)
        return result

    def check_equal(self) -> None:
        """Call it while the application does not write."""
        original, started = Original(self.source, self._casts), time.time()

        def findings() -> list[str]:
            status = read_status(self.pipeline)
            for statement in necessary_advice(status, self.source):
                say(f"following further advice: {statement}")
                self.source.execute(statement)
                self._further_fixes += 1
            reasons = list(map(str, self.pipeline.reasons()))
            if not status.has_reached(started):
                return ["the copy is incomplete or behind", *status.pending, *reasons]
            return [each for target in self.targets for each in original.compare(target)] + reasons

        eventually_equal("the copy's differences and health reasons", findings, [])
        self.verify()
        expect("the tasks' failures", self.pipeline.past_failures(), [])
        self.contents = str(original)
        say(f"equal, healthy and verified: {original}")

    def verify(self) -> None:
        for target in self.targets:
            found = verify_once(self.pipeline, sink=target.sink)
            if found.state != EQUAL:
                raise CheckError(f"kcctl verify is {found.state} for {target.engine}: {found.details}")

    @contextmanager
    def followed(self) -> Iterator[None]:
        """The copies must follow the block's writes without a reload."""
        reloads = ReloadWatch(self.pipeline)
        yield
        self.check_equal()
        expect("the reloads", reloads.take(), [])

    def check_count(self, rows: str) -> None:
        """`SELECT count(*) FROM rows` must find rows in the source, and as many in each SQL target."""
        query = f"SELECT count(*) FROM {rows}"
        expected = int(self.source.query(query)[0][0])
        expect(f"whether `{query}` finds rows", expected > 0, True)
        for target in self.targets:
            if isinstance(target, SqlTarget | ClickHouseTarget):
                with target.connect() as client:
                    expect(f"`{query}` in {target.engine}", int(client.query(query)[0][0]), expected)

    def check_search(self, table: str, query: str, condition: str) -> None:
        """The search must find as many documents as the SQL condition finds rows in the source."""
        expected = int(self.source.query(f"SELECT count(*) FROM {table} WHERE {condition}")[0][0])
        expect(f"whether `{condition}` finds rows", expected > 0, True)
        (target,) = (each for each in self.targets if isinstance(each, SearchTarget))
        found = request(
            "POST", f"{target.alias_url(table)}/_count", {"query": {"query_string": {"query": query}}}
        )
        expect(f"the hits for `{query}` in {target.engine}", found["count"], expected)
        say(f"a search for `{query}` finds {expected} documents")

    def summary(self) -> str:
        return (
            f"{self.contents} are equal; statements in the script: {self._script_statements};"
            f" further advice followed: {self._further_fixes}"
        )
