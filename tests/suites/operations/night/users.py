"""The application that writes to the source, and the reports that read the target."""

import itertools
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

import psycopg

from tests.harness.checks import CheckError
from tests.harness.comparison import connect_sql
from tests.harness.tables import StatementError
from tests.suites.applications.wagtail import wagtail

from ..workload import TABLES, write

REPORT = "SELECT (SELECT count(*) FROM wagtailcore_page), sum(balance), pg_sleep(0.4) FROM accounts"


class Application:
    """Wagtail, and a faster writer beside it. Both collect their errors."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._release = "old"
        self._numbers = itertools.count(1)
        self._site_lock = threading.Lock()
        self._events_lock = threading.Lock()
        self.errors: list[str] = []

        wagtail(self._release, url, "migrate", "write")
        self.execute(TABLES)

    def execute(self, statements: str) -> None:
        with self._noting_errors(), closing(connect_sql(self._url)) as client:
            client.execute(statements)

    def write_event(self) -> None:
        with self._events_lock, self._noting_errors(), closing(connect_sql(self._url)) as client:
            write(client, next(self._numbers))

    def edit_pages(self) -> None:
        with self._site_lock, self._noting_errors():
            wagtail(self._release, self._url, "write")

    def upgrade(self) -> None:
        with self._site_lock, self._noting_errors():
            self._release = "new"
            wagtail(self._release, self._url, "migrate", "write")

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Suspends the writes while the source is down, so that any error is unexpected."""
        with self._site_lock, self._events_lock:
            yield

    @contextmanager
    def _noting_errors(self) -> Iterator[None]:
        try:
            yield
        except (CheckError, StatementError, psycopg.Error) as error:
            self.errors.append(str(error))


class Reports:
    def __init__(self, url: str) -> None:
        self._url = url
        self.count = 0

    def run_short(self) -> None:
        # The target is down at times.
        with suppress(psycopg.OperationalError), psycopg.connect(self._url) as connection:
            connection.execute(REPORT)
            self.count += 1

    @contextmanager
    def long(self) -> Iterator[None]:
        """Holds a read lock on `accounts` until the block ends."""
        with psycopg.connect(self._url) as connection:
            connection.execute("SELECT count(*) FROM accounts")
            yield
