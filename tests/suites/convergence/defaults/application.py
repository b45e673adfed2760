"""The SQL of a small application: users, their orders, and the migrations of both tables."""

from collections.abc import Callable
from dataclasses import replace
from random import Random

from tests.harness.engines import POSTGRES, family

from . import columns
from .columns import AMOUNT, EXTREMES, Column
from .connectors import CLOCK_COLUMN, HIDDEN_COLUMN, TABLES, Capture, Connectors

USERS, ORDERS = TABLES
# Starts every value of a hidden column.
SECRET = "classified"
HIDDEN = Column(HIDDEN_COLUMN, "varchar(40)", lambda random: f"'{SECRET} {random.randrange(10**6)}'")
ID_BLOCK = 50


class Application:
    """Remembers which rows exist, so that the source accepts every statement."""

    def __init__(self, random: Random, connectors: Connectors, cascades: bool) -> None:
        self._random = random
        self._source = connectors.source
        self._capture = connectors.capture
        self._cascades = cascades
        self._last_id = 0
        self._emails: dict[int, str] = {}
        self._owners: dict[int, int] = {}

        self._columns: dict[str, list[Column]] = {}
        # A fault that every case meets in its first rows would hide all others.
        has_defaults = random.random() < 0.4
        for table in TABLES:
            chosen = columns.choose(random, self._source, connectors.target, self._capture.is_polled)
            chosen = [column if has_defaults else replace(column, default=None) for column in chosen]
            self._columns[table] = chosen + [HIDDEN] * bool(connectors.hiding_key)

    def create_tables(self, is_partitioned: bool = False) -> list[str]:
        action = " ON DELETE CASCADE" * self._cascades
        reference = f"FOREIGN KEY (owner) REFERENCES {USERS} (id){action}"
        users = self._create(USERS, "email varchar(40) NOT NULL UNIQUE")
        orders = self._create(ORDERS, f"owner integer NOT NULL, {reference}")
        if not is_partitioned:
            return [users, orders]

        partition = f"PARTITION OF {ORDERS} FOR VALUES WITH (MODULUS 2, REMAINDER"
        partitions = [f"CREATE TABLE {ORDERS}_{number} {partition} {number})" for number in range(2)]
        return [users, f"{orders} PARTITION BY HASH (id)", *partitions]

    def _create(self, table: str, last: str) -> str:
        definitions = ["id integer PRIMARY KEY", *(column.definition() for column in self._columns[table])]
        if self._capture.is_polled:
            kind = "timestamp" if self._source == POSTGRES else "datetime"
            definitions.append(f"{CLOCK_COLUMN} {kind}(3) NOT NULL")
        return f"CREATE TABLE {table} ({', '.join([*definitions, last])})"

    def _clock(self, seconds_slow: int = 0) -> dict[str, str]:
        now = f"LOCALTIMESTAMP(3) - INTERVAL '{seconds_slow}' SECOND"
        return {CLOCK_COLUMN: now} if self._capture.is_polled else {}

    def _insert(self, table: str, values: dict[str, str]) -> str:
        row = {column.name: column.value(self._random) for column in self._columns[table]} | values
        return f"INSERT INTO {table} ({', '.join(row)}) VALUES ({', '.join(row.values())})"

    def take_ids(self, count: int) -> range:
        self._last_id += count
        return range(self._last_id - count + 1, self._last_id + 1)

    def sign_up(self, key: int | None = None, email: str | None = None, seconds_slow: int = 0) -> list[str]:
        """Inserts a user with one order, both with the ID `key`."""
        key = key or self.take_ids(1)[0]
        self._emails[key] = email or f"'user{key}@example.com'"
        self._owners[key] = key

        common = {"id": str(key)} | self._clock(seconds_slow)
        user = self._insert(USERS, common | {"email": self._emails[key]})
        return [user, self._insert(ORDERS, common | {"owner": str(key)})]

    def sign_ups(self, count: int) -> list[str]:
        return [statement for _ in range(count) for statement in self.sign_up()]

    def writes(self, count: int) -> list[str]:
        """Uses only the kinds of change that the source can see. The last one is an insert."""
        kinds: list[Callable[[], list[str]]] = [self.sign_up]
        if self._capture is not Capture.BY_ID:
            kinds += [self.update] * 4
        # A MySQL cascade is a hazard of its own.
        if not (self._capture.is_polled or (self._cascades and self._source != POSTGRES)):
            kinds.append(self.leave)

        changes = [statement for _ in range(count) for statement in self._random.choice(kinds)()]
        return changes + self.sign_up()

    def update(self) -> list[str]:
        """Changes one column, so that the others keep their values."""
        table = self._random.choice(TABLES)
        keys = list(self._emails if table == USERS else self._owners)
        if not keys:
            return []

        column = self._random.choice(self._columns[table])
        values = {column.name: column.value(self._random)} | self._clock()
        assignments = ", ".join(f"{name} = {value}" for name, value in values.items())
        return [f"UPDATE {table} SET {assignments} WHERE id = {self._random.choice(keys)}"]

    def leave(self, key: int | None = None) -> list[str]:
        if len(self._emails) < 2:
            return []
        key = key or self._random.choice(list(self._emails))
        del self._emails[key]
        self._owners.pop(key, None)

        orders = [] if self._cascades else [f"DELETE FROM {ORDERS} WHERE owner = {key}"]
        return [*orders, f"DELETE FROM {USERS} WHERE id = {key}"]

    def leave_and_return(self) -> list[str]:
        """Gives a unique value to a row with another key."""
        key, email = self._random.choice(list(self._emails.items()))
        return self.leave(key) + self.sign_up(email=email)

    def truncate(self) -> list[str]:
        self._owners.clear()
        return [f"TRUNCATE TABLE {ORDERS}"]

    def rewrite(self) -> list[str]:
        """Changes every value of a column, without logging the rows."""
        table = self._random.choice(TABLES)
        if self._source == POSTGRES:
            return [f"ALTER TABLE {table} ALTER {AMOUNT.name} TYPE {AMOUNT.type} USING {AMOUNT.name} / 2"]
        return [f"ALTER TABLE {table} MODIFY {AMOUNT.name} decimal(12,0)"]

    def rename(self, name: str) -> tuple[list[str], str]:
        """Also returns the new name."""
        table = self._random.choice(TABLES)
        new_name = f"former_{name}"
        self._columns[table] = [
            replace(column, name=new_name) if column.name == name else column
            for column in self._columns[table]
        ]
        return [f"ALTER TABLE {table} RENAME COLUMN {name} TO {new_name}"], new_name

    def add_column(self) -> list[str]:
        column = Column(
            f"added{self.take_ids(1)[0]}", "varchar(40)", columns.one_of("'2026-01-05'", "'soon'")
        )
        table = self._random.choice(TABLES)
        self._columns[table].append(column)
        return [f"ALTER TABLE {table} ADD COLUMN {column.definition()}"]

    def add_generated_column(self) -> list[str]:
        kind = self._random.choice(("STORED", "VIRTUAL"))
        return [f"ALTER TABLE {USERS} ADD COLUMN login varchar(40) AS (upper(email)) {kind}"]

    def add_extreme_column(self) -> Column:
        """Adds a column to the users that has no value yet. It must precede `create_tables`."""
        column = self._random.choice(EXTREMES[family(self._source)])
        self._columns[USERS].append(replace(column, literal=columns.one_of("1")))
        return column

    def set_extreme(self, column: Column) -> list[str]:
        key = self._random.choice(list(self._emails))
        return [f"UPDATE {USERS} SET {column.name} = {column.literal(self._random)} WHERE id = {key}"]
