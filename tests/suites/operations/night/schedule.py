"""Sets up the night, causes its outages in turn, and checks the result."""

import argparse
import itertools
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, closing
from pathlib import Path

from tests.harness.checks import CheckError, eventually, eventually_equal, expect
from tests.harness.comparison import connect_sql
from tests.harness.engines import POSTGRES
from tests.harness.json_http import HttpError, send
from tests.harness.local_server import LocalProcess
from tests.harness.ordered.targets import new_target
from tests.harness.pipeline import SINK
from tests.harness.ports import free_address
from tests.harness.servers import Servers
from tests.harness.waiting import wait_until
from tests.suites.applications.copies import OWNER, say
from tests.suites.convergence.ordered.originals import Original

from .alerts import Alerts
from .background import repeated
from .outages import ROLE, Outages
from .users import Application, Reports

FULL_MINUTES = 60
DATABASE = "site"
DISK_BYTES = 256 * 2**20
# The longest delay of a relevant alert is ten minutes.
FIRE_SECONDS = 12 * 60
# Some alerts look back five minutes.
CLEAR_SECONDS = 8 * 60
RESTART_PAUSE = 1
EVENT_PAUSE = 0.2
EDIT_PAUSE = 60
REPORT_SESSIONS = 3

Outage = Callable[[], AbstractContextManager[None]]


class Watcher:
    """Observes what an operator would see the next morning. It never changes anything."""

    def __init__(self, alerts: Alerts, address: str, source_url: str, target_url: str) -> None:
        self._alerts = alerts
        self._health_url = f"http://{address}/health"
        self._source_url = source_url
        self._target_url = target_url

    def is_healthy(self) -> bool:
        try:
            send("GET", self._health_url, None, {})
        except HttpError:
            return False
        return True

    def await_alert(self) -> set[str]:
        if not wait_until(lambda: self._alerts.names("firing"), FIRE_SECONDS):
            raise CheckError(f"no alert fired within {FIRE_SECONDS} s")
        return self._alerts.names("firing")

    def await_recovery(self) -> None:
        goal = last_event(self._source_url)
        eventually("the copy to catch up", lambda: last_event(self._target_url) >= goal)
        eventually("/health to succeed", self.is_healthy)

    def await_silence(self) -> None:
        if not wait_until(lambda: not self._alerts.names("pending", "firing"), CLEAR_SECONDS):
            raise CheckError(f"these alerts did not clear: {self._alerts.names('pending', 'firing')}")


def last_event(url: str) -> int:
    with closing(connect_sql(url)) as client:
        return int(client.query("SELECT coalesce(max(id), 0) FROM events")[0][0])


def endure(outage: Outage, watcher: Watcher) -> None:
    name = outage.__name__.replace("_", " ")
    say(name)
    started = time.monotonic()
    with outage():
        fired = watcher.await_alert()
        health = "succeeds" if watcher.is_healthy() else "fails"
        say(f"  {', '.join(sorted(fired))} after {time.monotonic() - started:.0f} s; /health {health}")

    ended = time.monotonic()
    watcher.await_recovery()
    recovered = time.monotonic()
    watcher.await_silence()
    say(f"  caught up after {recovered - ended:.0f} s; no alert after {time.monotonic() - ended:.0f} s")


def pass_the_night(outages: Outages, watcher: Watcher, minutes: int) -> int:
    """Causes each outage at least once, and returns their number."""
    turns: list[Outage] = [
        outages.source_rejects_the_login,
        outages.disk_is_full,
        outages.target_is_down,
        outages.report_blocks_a_migration,
        outages.process_starts_during_an_outage,
        outages.target_rejects_the_login,
        outages.source_is_down,
    ]
    deadline = time.monotonic() + minutes * 60

    for count, outage in enumerate(itertools.cycle(turns), 1):
        endure(outage, watcher)
        if count == 1:
            outages.application.upgrade()
            say("upgraded Wagtail")
            watcher.await_recovery()
            watcher.await_silence()
        if count >= len(turns) and time.monotonic() > deadline:
            break
    return count


def start_server(monitoring: Servers, name: str) -> Servers:
    """Starts a PostgreSQL server that only the night uses."""
    server = Servers([POSTGRES], f"{monitoring.addresses['TOWPATH_SERVICES_DIR']}/private-night-{name}")
    password = server.addresses["POSTGRES_PASSWORD"]
    server.execute(
        POSTGRES,
        "postgres",
        f"CREATE ROLE {ROLE} LOGIN REPLICATION PASSWORD '{password}' IN ROLE {OWNER}",
        f"CREATE DATABASE {DATABASE} OWNER {OWNER}",
    )
    return server


def check_equal(source_url: str, target_url: str) -> None:
    with closing(connect_sql(source_url)) as source:
        original = Original(source)
        target = new_target(POSTGRES, target_url, SINK)
        eventually_equal("the copy's differences", lambda: original.compare(target), [])
        say(f"equal: {original}")


def run(arguments: argparse.Namespace, logs: Path) -> None:
    folder = logs / "night"
    folder.mkdir()
    monitoring = Servers(["prometheus"])
    source = start_server(monitoring, "source")
    target = start_server(monitoring, "target")
    source_url = source.url(POSTGRES, DATABASE, OWNER)
    target_url = target.url(POSTGRES, DATABASE)
    application = Application(source_url)
    reports = Reports(target_url)
    address = free_address()

    with LocalProcess(arguments.programs, folder) as process, ExitStack() as supervision:
        process.mount_disk(DISK_BYTES, supervision)
        process.arguments = [
            *("replicate", DATABASE, f"--metrics-address={address}"),
            f"--from={source.url(POSTGRES, DATABASE, ROLE)}",
            f"--to={target.url(POSTGRES, DATABASE, ROLE)}",
        ]
        process.spawn()
        supervision.enter_context(repeated(process.restart_if_exited, RESTART_PAUSE))
        check_equal(source_url, target_url)

        alerts = Alerts(monitoring, address, min(1, arguments.minutes / FULL_MINUTES))
        eventually("the first scrape", alerts.is_scraping)
        watcher = Watcher(alerts, address, source_url, target_url)
        watcher.await_silence()

        with ExitStack() as users:
            users.enter_context(repeated(application.write_event, EVENT_PAUSE))
            users.enter_context(repeated(application.edit_pages, EDIT_PAUSE))
            for _ in range(REPORT_SESSIONS):
                users.enter_context(repeated(reports.run_short, 0.01))
            outages = Outages(source, target, process, application, reports)
            count = pass_the_night(outages, watcher, arguments.minutes)

        check_equal(source_url, target_url)
        expect("the application's errors", application.errors, [])
        expect("whether any report succeeded", reports.count > 0, True)
        say(f"{count} outages, {process.kills} restarts by the supervisor, {reports.count} reports")
