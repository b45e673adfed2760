"""The generator's model of a source database: its tables and columns, but not their rows.

Statements choose rows by position, and new keys come from a counter, so that no statement depends on
the stored values.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from random import Random

from tests.harness.engines import MYSQL, POSTGRES, family, quote

from . import mysql_types, postgres_types
from .column_types import KeyType, ValueType

AWKWARD_TABLES = (
    *("Order Items ", "MixedCase", "naïve", "with-dash", "dollar$", 'quo"te', "back`tick", "it's"),
    *("dot.ted", "9lives", "(a+b)"),
)
AWKWARD_COLUMNS = (
    *("Order", "select", "key", "with space", "naïve", "名前", 'quo"te', "back`tick", "it's", "dot.ted"),
    *("1st", "per%cent", "question?", "semi;colon", "camelCase", "op", "after", "source", "x" * 63),
)
PARTITION_COLUMN = "region"


@dataclass(eq=False)
class Column:
    name: str
    declaration: str
    # Exactly one of these is set, except in the partition column and in columns that the server fills.
    values: ValueType | None = None
    keys: KeyType | None = None
    # Turns a row's number into that of its value: `number // divisor % modulus`.
    divisor: int = 1
    modulus: int = 10**6
    nullable: bool = False
    default: str | None = None
    # The clause of a serial or generated column.
    automatic: str | None = None
    # A generated column or the partitioning depends on it, so it cannot be altered.
    pinned: bool = False

    def key_value(self, number: int) -> str:
        assert self.keys
        return self.keys.value(number // self.divisor % self.modulus)


@dataclass(eq=False)
class Table:
    name: str
    columns: list[Column]
    # Groups of columns whose values are unique. A key contains at least one whole group.
    candidates: list[list[Column]]
    key: list[Column]
    # The name of PostgreSQL's primary key constraint.
    constraint: str
    # The name of the partition for each value of the partition column.
    partitions: dict[int, str] = field(default_factory=dict)
    full_identity: bool = False
    # No constraint enforces `key` or `candidates`, so rows can repeat.
    is_keyless: bool = False
    dropped_names: list[str] = field(default_factory=list)
    next_number: int = 0
    estimated_rows: int = 0
    has_unholdable_value: bool = False

    def take_number(self) -> int:
        self.next_number += 1
        return self.next_number - 1

    def ordinary_columns(self) -> list[Column]:
        return [column for column in self.columns if column.values]

    def written_columns(self) -> list[Column]:
        return [column for column in self.columns if not column.automatic]


class Model:
    def __init__(self, random: Random, source: str, target: str) -> None:
        self.random = random
        self.source = source
        self.target = target
        self.is_postgres = source == POSTGRES
        self.catalog = postgres_types.CATALOG if self.is_postgres else mysql_types.catalog(source)
        self.tables: list[Table] = []
        # Every declaration that each pair of table and column names has had.
        self.declarations: dict[tuple[str, str], set[str]] = defaultdict(set)
        # Every name under which a table has had a value that the target cannot hold.
        self.unholdable_tables: set[str] = set()
        self._serial = 100
        self._uses_limited_values = self.chance(0.5)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def serial(self) -> int:
        self._serial += 1
        return self._serial

    def quote(self, *named: str | Table | Column) -> str:
        """Returns the quoted names, separated by commas."""
        return ", ".join(quote(self.source, each if isinstance(each, str) else each.name) for each in named)

    def record_history(self) -> None:
        for table in self.tables:
            for column in table.columns:
                self.declarations[table.name, column.name].add(column.declaration)
            if table.has_unholdable_value:
                self.unholdable_tables.add(table.name)

    def untouched_columns(self) -> set[tuple[str, str]]:
        return {column for column, seen in self.declarations.items() if len(seen) == 1}

    def table_name(self) -> str:
        return f"{self.random.choice(AWKWARD_TABLES) if self.chance(0.2) else 'items_'}{self.serial()}"

    def column_name(self, columns: list[Column]) -> str:
        name = self.random.choice(AWKWARD_COLUMNS)
        is_free = all(column.name != name for column in columns)
        return name if is_free and self.chance(0.2) else f"c{self.serial()}"

    def value_type(self) -> ValueType:
        """Chooses any type, but prefers those that can be large or can be changed."""
        roll = self.random.random()
        if roll < 0.2:
            return self.random.choice([each for each in self.catalog.values if each.large])
        if roll < 0.4:
            return self.catalog.named(self.random.choice(self.catalog.widenings).old)
        return self.random.choice(self.catalog.values)

    def constant_default(self, values: ValueType) -> str:
        needs_expression = values.declaration in ("text", "longtext", "blob", "json", "point")
        return f"({values.values[0]})" if needs_expression and self.source == MYSQL else values.values[0]

    def ordinary_column(self, table: Table) -> Column:
        name, values = self.column_name(table.columns), self.value_type()
        # MySQL cannot partition a table that has a spatial column.
        while table.partitions and values.declaration == "point":
            values = self.value_type()
        default = self.constant_default(values) if self.chance(0.3) else None
        return Column(name, values.declaration, values, nullable=self.chance(0.75), default=default)

    def value(self, column: Column, large_share: float) -> str:
        assert column.values
        if column.nullable and self.chance(0.15):
            return "NULL"
        if column.values.large and self.chance(large_share):
            return column.values.large.replace("SALT", str(self.random.randrange(1000)))
        limited = column.values.limited if self._uses_limited_values else {}
        holdable = [value for value, unable in limited.items() if family(self.target) not in unable]
        return self.random.choice([*column.values.values, *holdable])

    def new_table(self, name: str, *, partitioned: bool = False) -> Table:
        """Returns a random table, which the caller adds to `tables`."""
        columns: list[Column] = []

        def key_column(divisor: int = 1, modulus: int = 10**6) -> Column:
            keys = self.random.choice(self.catalog.keys)
            columns.append(Column(self.column_name(columns), keys.declaration, None, keys, divisor, modulus))
            return columns[-1]

        candidates = [
            [key_column(divisor=3), key_column(modulus=3)] if self.chance(0.3) else [key_column()]
            for _ in range(2)
        ]
        table = Table(name, columns, candidates, list(candidates[0]), f"key_{self.serial()}")
        if partitioned:
            columns.append(Column(PARTITION_COLUMN, "integer", pinned=True))
            table.key.append(columns[-1])
            table.partitions = {number: f"part_{number}" for number in (self.serial() for _ in range(3))}
        else:
            table.full_identity = self.is_postgres and self.chance(0.2)
        for _ in range(self.random.randint(2, 7)):
            columns.append(self.ordinary_column(table))
        if self.chance(0.3):
            self.random.shuffle(columns)
        return table

    def definition(self, column: Column) -> str:
        start = f"{self.quote(column)} {column.declaration}"
        if column.automatic:
            return f"{start} {column.automatic}"
        default = f" DEFAULT {column.default}" if column.default else ""
        return f"{start} {'NULL' if column.nullable else 'NOT NULL'}{default}"

    def primary_key(self, table: Table) -> str:
        constraint = f"CONSTRAINT {table.constraint} " if self.is_postgres else ""
        return f"{constraint}PRIMARY KEY ({self.quote(*table.key)})"

    def set_identity(self, table: Table, identity: str) -> list[str]:
        names = (self.quote(table), *table.partitions.values())
        return [f"ALTER TABLE {name} REPLICA IDENTITY {identity}" for name in names]

    def create(self, table: Table) -> list[str]:
        name = self.quote(table)
        constraints = [] if table.is_keyless else [self.primary_key(table)]
        parts = ", ".join([*map(self.definition, table.columns), *constraints])
        statement = f"CREATE TABLE {name} ({parts})"
        identity = self.set_identity(table, "FULL") if table.full_identity else []
        if not table.partitions:
            return [statement, *identity]
        statement += f" PARTITION BY LIST ({PARTITION_COLUMN})"
        partitions = table.partitions.items()
        if self.is_postgres:
            children = [
                f"CREATE TABLE {partition} PARTITION OF {name} FOR VALUES IN ({value})"
                for value, partition in partitions
            ]
            return [statement, *children, *identity]
        clauses = ", ".join(f"PARTITION {partition} VALUES IN ({value})" for value, partition in partitions)
        return [f"{statement} ({clauses})"]
