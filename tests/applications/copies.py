"""An application's database and its ordered copy. Both belong to a role that is no superuser."""

import secrets
import subprocess
import time
from contextlib import ExitStack, closing
from pathlib import Path

from tests.convergence.cluster import Cluster
from tests.convergence.engines import POSTGRES
from tests.convergence.ordered.comparison import compare, read_database
from tests.convergence.ordered.status import necessary_advice, read_status
from tests.convergence.pipeline import Pipeline
from tests.convergence.postgres_client import PostgresClient
from tests.convergence.servers import Servers
from tests.convergence.verification import EQUAL, verify_once
from tests.operations.checks import CheckError, eventually_equal, expect, run_program

OWNER = "app"


def say(text: str) -> None:
    print(f"  {time.strftime('%T', time.gmtime())} {text}", flush=True)


class Copy:
    def __init__(
        self, servers: Servers, cluster: Cluster, folder: Path, cleanup: ExitStack, database_options: str
    ) -> None:
        self.servers, self.folder, self.cleanup = servers, folder, cleanup
        name = f"{folder.name}_{secrets.token_hex(2)}"
        self.target_database = f"{name}_copy"
        for database in (name, self.target_database):
            cleanup.enter_context(servers.database(POSTGRES, database, f"OWNER {OWNER} {database_options}"))
        self.source_url = servers.url(POSTGRES, name, OWNER)
        self.target_url = servers.url(POSTGRES, self.target_database, OWNER)
        self.source = cleanup.enter_context(closing(PostgresClient(self.source_url)))
        self.pipeline = Pipeline(cluster, name)
        cleanup.callback(self.pipeline.delete)
        self._script_statements = self._further_fixes = 0
        self._contents = ""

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

    def _replicate(self) -> subprocess.CompletedProcess[str]:
        arguments = (
            self.pipeline.name,
            "--from",
            self.source_url,
            "--to",
            self.target_url,
            "--ordered",
            "--wait",
        )
        result = self.pipeline.cluster.kcctl("replicate", *arguments, stderr=subprocess.PIPE)
        with (self.folder / "kcctl.log").open("a") as log:
            log.write(result.stderr + result.stdout)
        return result

    def check_equal(self) -> None:
        """Call it while the application does not write."""
        original, started = read_database(self.source), time.time()

        def findings() -> list[str]:
            status = read_status(self.pipeline)
            for statement in necessary_advice(status, self.source):
                say(f"following further advice: {statement}")
                self.source.execute(statement)
                self._further_fixes += 1
            reasons = list(map(str, self.pipeline.reasons()))
            if not status.has_reached(started):
                return ["the copy is incomplete or behind", *status.pending, *reasons]
            with closing(PostgresClient(self.target_url)) as target:
                return compare(original, target) + reasons

        eventually_equal("the copy's differences and health reasons", findings, [])
        self.verify()
        expect("the tasks' failures", self.pipeline.past_failures(), [])
        self._contents = str(original)
        say(f"equal, healthy and verified: {original}")

    def verify(self) -> None:
        found = verify_once(self.pipeline)
        if found.state != EQUAL:
            raise CheckError(f"kcctl verify is {found.state}: {found.details}")

    def summary(self) -> str:
        return (
            f"{self._contents} are equal; statements in the script: {self._script_statements};"
            f" further advice followed: {self._further_fixes}"
        )
