"""What goes wrong during the night. Each outage lasts as long as its block."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from tests.harness.engines import POSTGRES
from tests.harness.local_server import LocalProcess
from tests.harness.servers import Servers

from .background import repeated
from .users import Application, Reports

# Towpath's login in both servers. The application has another.
ROLE = "copier"
END_SESSIONS = f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{ROLE}'"
REFILL_PAUSE = 0.2


@contextmanager
def rejected_login(server: Servers) -> Iterator[None]:
    server.execute(POSTGRES, "postgres", f"ALTER ROLE {ROLE} NOLOGIN", END_SESSIONS)
    yield
    server.execute(POSTGRES, "postgres", f"ALTER ROLE {ROLE} LOGIN")


@dataclass(frozen=True)
class Outages:
    source: Servers
    target: Servers
    process: LocalProcess
    application: Application
    reports: Reports

    @contextmanager
    def source_rejects_the_login(self) -> Iterator[None]:
        with rejected_login(self.source):
            yield

    @contextmanager
    def target_rejects_the_login(self) -> Iterator[None]:
        with rejected_login(self.target):
            yield

    @contextmanager
    def source_is_down(self) -> Iterator[None]:
        with self.application.stopped(), self.source.stopped(POSTGRES):
            yield

    @contextmanager
    def target_is_down(self) -> Iterator[None]:
        with self.target.stopped(POSTGRES):
            yield

    @contextmanager
    def report_blocks_a_migration(self) -> Iterator[None]:
        with self.reports.long():
            self.application.execute(f"ALTER TABLE accounts ADD COLUMN added_{secrets.token_hex(2)} int")
            yield

    @contextmanager
    def disk_is_full(self) -> Iterator[None]:
        # Another program takes whatever Towpath frees.
        with repeated(self.process.fill_disk, REFILL_PAUSE):
            yield
        self.process.free_disk()

    @contextmanager
    def process_starts_during_an_outage(self) -> Iterator[None]:
        with rejected_login(self.source), self.target.stopped(POSTGRES):
            self.process.crash()
            yield
