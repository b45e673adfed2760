"""Random values of `--where` and `--embed`."""

from dataclasses import dataclass, replace
from random import Random

from tests.harness.engines import MYSQL

from .schema import CONTENT, TESTED, Schema

INTEGER_RANGES = ("< 15", ">= 0", "<= 9007199254740992", "BETWEEN 0 AND 20", "NOT BETWEEN 5 AND 7")
RANGES = {
    "integer": INTEGER_RANGES,
    "bigint": INTEGER_RANGES,
    "date": ("> '2024-02-28'", "< '2024-02-29'", "BETWEEN '2024-02-29' AND '2024-03-01'"),
}


@dataclass(frozen=True)
class Test:
    column: str
    # The operator and its literals.
    comparison: str
    # A row also passes if it passes this test.
    alternative: Test | None = None

    def alternatives(self) -> list[Test]:
        return [self, *(self.alternative.alternatives() if self.alternative else ())]

    def __str__(self) -> str:
        joined = " OR ".join(f"{each.column} {each.comparison}" for each in self.alternatives())
        return f"({joined})" if self.alternative else joined


@dataclass(frozen=True)
class Join:
    table: str
    # The columns of the previous table and of this one.
    left: str
    right: str
    omits_on: bool
    # Further columns that both tables must agree in.
    shared: tuple[str, ...] = ()
    # The columns and constants that this table's rows, and the previous table's, must have.
    constants: tuple[tuple[str, str], ...] = ()
    outer_constants: tuple[tuple[str, str], ...] = ()

    def on(self, previous: str) -> str:
        comparisons = [
            *[f"{self.left}={self.right}"] * (not self.omits_on),
            *(f"{column}={column}" for column in self.shared),
            *(f"{self.table}.{column}={value}" for column, value in self.constants),
            *(f"{previous}.{column}={value}" for column, value in self.outer_constants),
        ]
        return f" ON {' AND '.join(comparisons)}" if comparisons else ""


@dataclass(frozen=True)
class Embedding:
    root: str
    field: str
    joins: tuple[Join, ...]
    # Of the last table.
    columns: tuple[str, ...]

    def __str__(self) -> str:
        tables = [join.table for join in self.joins]
        clauses = [
            join.on(previous) for join, previous in zip(self.joins, [self.root, *tables], strict=False)
        ]
        tables[-1] += f"({', '.join(self.columns)})"
        steps = (table + clause for table, clause in zip(tables, clauses, strict=True))
        return f"{self.root}.{self.field}: {', '.join(steps)}"


@dataclass(frozen=True)
class Rules:
    conditions: dict[str, list[Test]]
    embeddings: list[Embedding]

    def options(self) -> list[str]:
        conditions = (
            f"--where={table}: {' AND '.join(map(str, tests))}" for table, tests in self.conditions.items()
        )
        return [*conditions, *(f"--embed={each}" for each in self.embeddings)]

    def patch_options(self, old: Rules) -> list[str]:
        fields = {(each.root, each.field) for each in self.embeddings}
        removed = (each for each in old.embeddings if (each.root, each.field) not in fields)
        return [
            *(option for option in self.options() if option not in old.options()),
            *(f"--remove-where={table}" for table in old.conditions if table not in self.conditions),
            *(f"--remove-embed={each.root}.{each.field}" for each in removed),
        ]


class RuleGenerator:
    def __init__(self, random: Random, schema: Schema, source: str, has_ranges: bool) -> None:
        self._random = random
        self._schema = schema
        self._source = source
        # Also allows `OR`, and negations on text.
        self._has_ranges = has_ranges

    def rules(self) -> Rules:
        random = self._random
        filtered = [t for t in self._schema.keys if random.random() < (0.7 if t == "articles" else 0.25)]
        embeddings = [self._embedding(f"field_{number}") for number in range(random.randint(2, 4))]
        return Rules({table: self._condition(table) for table in filtered}, embeddings)

    def edit(self, old: Rules) -> Rules:
        """Adds, replaces or removes rules."""
        random = self._random
        new = Rules(dict(old.conditions), list(old.embeddings))
        while not new.patch_options(old):
            if random.random() < 0.5:
                table = random.choice([*self._schema.keys, *old.conditions])
                if not new.conditions.pop(table, None) or random.random() < 0.5:
                    new.conditions[table] = self._condition(table)
            if random.random() < 0.5:
                field = new.embeddings.pop().field if random.random() < 0.7 else "added"
                if random.random() < 0.7:
                    new.embeddings.append(self._embedding(field))
        return new

    def _condition(self, table: str) -> list[Test]:
        columns = [*TESTED, "status", "status", "body", *self._schema.id_columns(table)]
        chosen = self._random.sample(columns, self._random.choice((1, 1, 2, 3)))
        tests = [self._test(table, column) for column in chosen]
        while self._has_ranges and self._random.random() < 0.5:
            added = self._test(table, self._random.choice(columns))
            tests.insert(0, replace(added, alternative=tests.pop()))
        return tests

    def _test(self, table: str, column: str) -> Test:
        """Most rows pass a test, so that joins find some."""
        random = self._random
        kind = self._schema.columns(table)[column]
        is_text = kind.startswith("varchar") or (kind, self._source) == ("uuid", MYSQL)
        if self._has_ranges and kind in RANGES and random.random() < 0.6:
            return Test(column, random.choice(RANGES[kind]))
        if column == "deleted_on":
            return Test(column, "IS NULL")
        if column == "body" or random.random() < 0.1:
            return Test(column, "IS NOT NULL")
        if column in TESTED:
            usual, *rare = TESTED[column][1]
            comparisons = [f"= {usual}", f"IN ({usual}, {random.choice(rare)})"]
        else:
            owner = self._schema.id_columns(table)[column]
            ids = [self._schema.id_literal(owner, number) for number in random.sample(range(20), 20)]
            rare = ids[15:]
            comparisons = [f"IN ({', '.join(ids[:15])})"]
        if self._has_ranges or not is_text:
            comparisons += [f"<> {random.choice(rare)}", f"NOT IN ({', '.join(random.choices(rare, k=2))})"]
        return Test(column, random.choice(comparisons))

    def _embedding(self, field: str) -> Embedding:
        random = self._random
        root = "articles" if random.random() < 0.5 else random.choice(list(self._schema.keys))
        joins = [self._join(root)]
        for _ in range(random.choice((0, 0, 1, 1, 2))):
            joins.append(self._join(joins[-1].table))
        others = random.sample([*self._schema.columns(joins[-1].table), *CONTENT], random.randint(0, 3))
        return Embedding(root, field, tuple(joins), tuple(dict.fromkeys(["name", *others])))

    def _join(self, table: str) -> Join:
        """Follows a reference in either direction."""
        random = self._random
        link = random.choice([each for each in self._schema.references if table in (each.child, each.parent)])
        ends = {link.child, link.parent}
        declared = [each for each in self._schema.foreign_keys if {each.child, each.parent} == ends]
        omits_on = declared == [link] and random.random() < 0.4
        if table != link.parent or (table == link.child and random.random() < 0.5):
            return Join(link.parent, link.column, "id", omits_on)
        return Join(link.child, "id", link.column, omits_on)
