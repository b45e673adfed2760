"""The source's tables, which of their data is secret, and the rules that an operator gives."""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from random import Random

EXCLUDE, STARS, HASH, TRUNCATE, ALLOW = "exclude", "stars", "hash:salt", "truncate:3", "none"
SALT, KEPT_CHARACTERS = "salt", 3
TEXT = "varchar(80)"
DRAFT, LIVE = "draft", "live"
# In the values that are copied, to show that a search for the marker would find it.
VISIBLE = "visiblevalue"
# The table whose rows show how far the copy is. Its label has no secret.
TICKS, LABEL = "ticks", "label"


def marker_of(seed: int) -> str:
    return f"secret{seed}value"


@dataclass(frozen=True)
class Column:
    name: str
    # The rule that the column needs, if its values have the marker.
    rule: str | None = None
    # The column from which this one is generated.
    input: str | None = None


@dataclass(frozen=True)
class Table:
    """Every table also has the key `id`."""

    name: str
    # Has the marker in the rows that must not be copied.
    note: str
    columns: tuple[Column, ...]
    # The column that the row condition tests.
    state: str | None = None
    is_secret: bool = False

    def names(self, has_generated: bool = True) -> list[str]:
        own = (each.name for each in self.columns if has_generated or not each.input)
        return ["id", self.note, *filter(None, [self.state]), *own]

    def is_derived(self, column: Column) -> bool:
        return any(each.name == column.input and each.rule for each in self.columns)

    def with_column(self, old: Column, new: Column) -> Table:
        def follow(column: Column) -> Column:
            return replace(column, input=new.name) if column.input == old.name else column

        return replace(self, columns=tuple(new if each == old else follow(each) for each in self.columns))


@dataclass(frozen=True)
class Rules:
    # By `TABLE.COLUMN`.
    columns: dict[str, str] = field(default_factory=dict)
    # The tested column of each filtered table.
    conditions: dict[str, str] = field(default_factory=dict)
    excluded: frozenset[str] = frozenset()

    def covers(self, table: Table) -> bool:
        if table.name in self.excluded:
            return True
        has_columns = all(f"{table.name}.{each.name}" in self.columns for each in table.columns if each.rule)
        return has_columns and not table.is_secret and self.conditions.get(table.name) == table.state

    def without_each(self) -> Iterator[Rules]:
        for name in self.columns:
            yield replace(self, columns={key: rule for key, rule in self.columns.items() if key != name})
        for name in self.conditions:
            yield replace(
                self, conditions={key: each for key, each in self.conditions.items() if key != name}
            )
        for name in sorted(self.excluded):
            yield replace(self, excluded=self.excluded - {name})

    def options(self, earlier: Rules | None = None, exclusion: str = "--exclude-tables") -> list[str]:
        """Returns the options that replace the `earlier` rules with these."""
        earlier = earlier or Rules()
        options = [f"{exclusion}={name}" for name in sorted(self.excluded - earlier.excluded)]
        for name, rule in self.columns.items():
            if earlier.columns.get(name) != rule:
                options.append(f"--exclude-columns={name}" if rule == EXCLUDE else f"--mask={name}={rule}")
        for name, rule in earlier.columns.items():
            if name not in self.columns:
                options.append(f"--remove-{'exclude-columns' if rule == EXCLUDE else 'mask'}={name}")
        for name, state in self.conditions.items():
            if earlier.conditions.get(name) != state:
                options.append(f"--where={name}: {state} <> '{DRAFT}'")
        return options + [
            f"--remove-where={name}" for name in earlier.conditions if name not in self.conditions
        ]


def needed_rules(tables: list[Table]) -> Rules:
    copied = [table for table in tables if not table.is_secret]
    return Rules(
        {f"{table.name}.{each.name}": each.rule for table in copied for each in table.columns if each.rule},
        {table.name: table.state for table in copied if table.state},
        frozenset(table.name for table in tables if table.is_secret),
    )


class Model:
    def __init__(self, seed: int, source: str) -> None:
        self.random, self.source = Random(f"hiding {seed}"), source
        self.tables: list[Table] = []
        self._marker = marker_of(seed)
        self._last_number = 0

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def number(self) -> int:
        self._last_number += 1
        return self._last_number

    def new_name(self, prefix: str) -> str:
        return f"{prefix}{self.number()}"

    def redefine(self, old: Table, new: Table) -> None:
        self.tables[self.tables.index(old)] = new

    def secret(self) -> str:
        """A truncation keeps only the prefix."""
        return f"'ab_{self._marker}{self.number()}'"

    def visible(self) -> str:
        return f"'{VISIBLE}{self.number()}'"

    def _values(self, table: Table) -> dict[str, str]:
        state = self.random.choice((DRAFT, LIVE)) if table.state else LIVE
        values = {table.note: self.secret() if table.is_secret or state == DRAFT else self.visible()}
        if table.state:
            values[table.state] = f"'{state}'"
        written = (each for each in table.columns if not each.input)
        return values | {each.name: self.secret() if each.rule else self.visible() for each in written}

    def insert(self, table: Table) -> str:
        rows = ", ".join(f"({self.number()}, {', '.join(self._values(table).values())})" for _ in range(4))
        return f"INSERT INTO {table.name} ({', '.join(table.names(has_generated=False))}) VALUES {rows}"

    def write(self, table: Table) -> list[str]:
        """The update moves rows into or out of the row condition."""
        assignments = ", ".join(f"{name} = {value}" for name, value in self._values(table).items())
        return [
            self.insert(table),
            f"UPDATE {table.name} SET {assignments} WHERE id % 3 = {self.random.randrange(3)}",
            f"DELETE FROM {table.name} WHERE id % 7 = {self.random.randrange(7)}",
        ]
