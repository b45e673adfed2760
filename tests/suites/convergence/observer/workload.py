"""The observer's tables and statements. Without Towpath, none of them fails."""

from dataclasses import dataclass
from random import Random

from tests.harness.engines import POSTGRES

from ..cases import Change

# The table that loads and verifications are held in.
SCANNED = "observed_orders"
# It sorts first, so that a scan has already read it.
REKEYED = "observed_accounts"
KEYLESS = "observed_events"
ROWS = 2000
DIGITS = f"({' UNION '.join(f'SELECT {digit} AS n' for digit in range(10))})"
NUMBERS = f"""(
    SELECT a.n + 10 * b.n + 100 * c.n + 1000 * d.n AS n
    FROM {DIGITS} a, {DIGITS} b, {DIGITS} c, {DIGITS} d)"""
# Leaves changes for the source to read, and makes the remaining scans cheap.
BULK_WRITE = f"DELETE FROM {SCANNED} WHERE id >= 50"


@dataclass(frozen=True)
class Workload:
    engine: str
    # Only ordered copies support tables without a key.
    is_ordered: bool
    row_bytes: int

    def setup(self) -> list[str]:
        statements = [
            f"CREATE TABLE {SCANNED} (id integer PRIMARY KEY, amount integer, body text)",
            f"CREATE TABLE {REKEYED} (id integer PRIMARY KEY, amount integer)",
            f"INSERT INTO {REKEYED} VALUES (1, 0), (2, 0)",
        ]
        keyless = f"CREATE TABLE {KEYLESS} (region integer, amount integer) PARTITION BY LIST (region)"
        if self.is_ordered and self.engine == POSTGRES:
            identities = (f"ALTER TABLE {name} REPLICA IDENTITY FULL" for name in (KEYLESS, f"{KEYLESS}_0"))
            statements += [keyless, self._add_partition(0), *identities]
        elif self.is_ordered:
            statements.append(f"{keyless} (PARTITION p0 VALUES IN (0))")
        return statements

    def fill(self) -> list[str]:
        rows = f"SELECT n, 0, repeat('x', {self.row_bytes}) FROM {NUMBERS} numbers WHERE n < {ROWS}"
        return [f"DELETE FROM {SCANNED}", f"INSERT INTO {SCANNED} (id, amount, body) {rows}"]

    def traffic(self) -> list[str]:
        keyless = [f"INSERT INTO {KEYLESS} VALUES (0, 0)", f"DELETE FROM {KEYLESS} WHERE amount = 0"]
        return [
            f"SELECT amount FROM {SCANNED} WHERE id = 1",
            *(f"UPDATE {name} SET amount = amount + 1 WHERE id = 1" for name in (SCANNED, REKEYED)),
            *(keyless if self.is_ordered else ()),
        ]

    def migrations(self, random: Random, number: int) -> list[Change]:
        """Each call for one database needs another positive number."""
        alter = f"ALTER TABLE {SCANNED}"
        online = "CONCURRENTLY " * (self.engine == POSTGRES)
        on_scanned = {
            "add a column": [f"{alter} ADD c{number} integer DEFAULT 7"],
            "add and drop a column": [f"{alter} ADD spare{number} integer", f"{alter} DROP spare{number}"],
            "rewrite a table": [f"VACUUM FULL {SCANNED}" if self.engine == POSTGRES else f"{alter} FORCE"],
            "create an index online": [f"CREATE INDEX {online}observed_{number} ON {SCANNED} (amount)"],
        }
        chosen = dict(random.sample(list(on_scanned.items()), 2))
        chosen["replace a key"] = self._replace_key(f"key{number}")
        if self.is_ordered:
            chosen["add a keyless partition"] = [
                self._add_partition(number),
                f"INSERT INTO {KEYLESS} VALUES ({number}, 1), ({number}, 1), ({number}, 2)",
                f"DELETE FROM {KEYLESS} WHERE amount = 2",
            ]
        changes = [Change(kind, statements, 0) for kind, statements in chosen.items()]
        # The scan may end at the first migration, so some rounds begin with the other tables.
        return changes[::-1] if random.random() < 0.4 else changes

    def _replace_key(self, column: str) -> list[str]:
        """Fills the new column while the table has no key, as Django and Rails do."""
        key = f"CONSTRAINT {REKEYED}_pkey" if self.engine == POSTGRES else "PRIMARY KEY"
        return [
            f"ALTER TABLE {REKEYED} DROP {key}, ADD {column} integer",
            f"UPDATE {REKEYED} SET {column} = id + 100",
            f"ALTER TABLE {REKEYED} ADD PRIMARY KEY ({column})",
        ]

    def _add_partition(self, region: int) -> str:
        if self.engine == POSTGRES:
            return f"CREATE TABLE {KEYLESS}_{region} PARTITION OF {KEYLESS} FOR VALUES IN ({region})"
        return f"ALTER TABLE {KEYLESS} ADD PARTITION (PARTITION p{region} VALUES IN ({region}))"
