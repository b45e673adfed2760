"""Turns a seed of `SEEDS` into an ordered case that kills workers during loads over delayed links.

To keep a case cheap, its tables are small, and settings make their loads span many polls and commits.
"""

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random

from tests.harness.engines import MARIADB, MYSQL, ORDERED_TARGETS, POSTGRES

from ..cases import Action, Case, Change
from . import scans, writers

SEEDS = range(20_000_000, 21_000_000)
SOURCES = (POSTGRES, MYSQL, POSTGRES, MARIADB, POSTGRES)
ROUND_TRIPS_MS = (0, 2, 6, 20)
ROWS = 2000
# A row that is loaded twice shows only in a table without a key.
KEYLESS = "tallies"
KEYLESS_ROWS = 1000
SMALL_ROW_BYTES = 400
# With such rows, a load exceeds the sinks' own limits for a poll and for a commit.
LARGE_ROW_BYTES = 10_000
# The sink's rate limit makes the loads take this long.
LOAD_SECONDS = 6
# An allowance for opening a scan.
OPENING_ROUND_TRIPS = 150


@dataclass(frozen=True)
class LoadCase(Case):
    # To the source and to the target.
    round_trips_ms: tuple[int, int] = (0, 0)
    options: tuple[str, ...] = ()
    # The seconds between writes. A live change can end a load's transaction early.
    write_interval: float = 0

    def script(self) -> str:
        source, target = self.round_trips_ms
        return (
            f"{super().script()}\n-- the options: {' '.join(self.options)}\n"
            f"-- the source is {source} ms away, and the target {target} ms;"
            f" the source is written every {self.write_interval} s"
        )


def source_of(seed: int) -> str:
    return SOURCES[seed % len(SOURCES)]


def generate(seed: int, targets: Sequence[str] = ()) -> LoadCase:
    """A case has one of the targets. By default, any 30 consecutive seeds cover every pair."""
    random = Random(seed)
    source = source_of(seed)
    targets = targets or ORDERED_TARGETS
    row_bytes = LARGE_ROW_BYTES if random.random() < 0.1 else SMALL_ROW_BYTES
    round_trips = random.choice(list(itertools.product(ROUND_TRIPS_MS, repeat=2))[1:])

    steps: list[Change | Action] = []
    if random.random() < 0.25:
        steps += [Action.AWAIT_LOADED, Action.RESYNC]
    for _ in range(random.randint(1, 2)):
        steps += [Action.AWAIT_PART, random.choice((Action.KILL_SINK, Action.KILL_SINK, Action.KILL_SOURCE))]
    steps.append(Action.AWAIT_LOADED)
    if random.random() < 0.3:
        steps.append(Action.VERIFY_DURING_WRITES)

    return LoadCase(
        seed,
        source,
        targets[seed % len(targets)],
        create_tables(source, row_bytes),
        steps,
        is_ordered=True,
        round_trips_ms=(round_trips[0], round_trips[1]),
        options=tuple(choose_options(random, row_bytes, round_trips[0])),
        write_interval=random.choice((0.1, 0.4, 1.5)),
    )


def choose_options(random: Random, row_bytes: int, source_round_trip_ms: int) -> Iterator[str]:
    size = ROWS * row_bytes + KEYLESS_ROWS * SMALL_ROW_BYTES
    # Slow the sink and not the source, so that a poll usually finds more of the load.
    yield f"--sink-config=byte.rate.limit={size // LOAD_SECONDS}"
    if row_bytes == SMALL_ROW_BYTES:
        yield "--source-config=copy.record.max.bytes=16000"
        yield f"--sink-config=consumer.override.max.poll.records={random.randint(1, 3)}"
    if random.random() < 0.6:
        # Live changes then arrive between the load's rows, instead of after them.
        yield f"--source-config=copy.load.window.bytes={size // random.choice((3, 8))}"
    if random.random() < 0.6:
        yield "--source-config=copy.scan.min.bytes=0"
        # A scan that uses up its time while it opens reads only one record.
        scan_ms = random.choice((300, 1500)) + OPENING_ROUND_TRIPS * source_round_trip_ms
        yield f"--source-config=copy.scan.max.ms={scan_ms}"
    if random.random() < 0.5:
        yield "--sink-config=copy.job.min.rows=1"


def create_tables(engine: str, row_bytes: int) -> list[str]:
    digits = f"({' UNION ALL '.join(f'SELECT {digit} AS d' for digit in range(10))})"
    numbers = (
        "(SELECT a.d + 10 * b.d + 100 * c.d + 1000 * e.d AS n"
        f" FROM {digits} a, {digits} b, {digits} c, {digits} e) numbers"
    )

    def body(number: str, size: int) -> str:
        return f"repeat(concat(100000000 + {number}, ' '), {size // 10})"

    statements = [
        f"CREATE TABLE {scans.TABLE} (id integer PRIMARY KEY, amount integer, body text)",
        f"CREATE INDEX {scans.TABLE}_amount ON {scans.TABLE} (amount)",
        (
            f"INSERT INTO {scans.TABLE} SELECT n * {scans.KEY_SPACING}, 0, {body('n', row_bytes)}"
            f" FROM {numbers} WHERE n < {ROWS}"
        ),
        f"CREATE TABLE {KEYLESS} (kind integer, amount integer, body text)",
        # Each row exists twice.
        (
            f"INSERT INTO {KEYLESS} SELECT n % {KEYLESS_ROWS // 2}, 0, {body('0', SMALL_ROW_BYTES)}"
            f" FROM {numbers} WHERE n < {KEYLESS_ROWS}"
        ),
    ]
    if engine == POSTGRES:
        statements += [f"ALTER TABLE {KEYLESS} REPLICA IDENTITY FULL", *writers.SETUP]
    return statements


def writes(random: Random, engine: str) -> Iterator[list[str]]:
    """Yields a statement for each table."""
    for keyed in scans.writes(random, engine, ROWS):
        kind = random.randrange(KEYLESS_ROWS // 2)
        keyless = (
            f"INSERT INTO {KEYLESS} VALUES ({kind}, 0, 'new')",
            f"UPDATE {KEYLESS} SET amount = amount + 1 WHERE kind = {kind}",
            f"DELETE FROM {KEYLESS} WHERE kind = {kind}",
        )
        yield [keyed, random.choice(keyless)]
