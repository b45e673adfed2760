"""Generates MySQL tables with random foreign keys, and the statements that make them cascade.

Keys come from a few values, so they are often reused. `IGNORE` skips the rows that a constraint rejects.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from tests.harness.engines import MYSQL

from ..column_types import quoted, words
from ..model import Model

# The prefixes of the tables that are copied, and of those that are not.
RELATED, EXCLUDED = "related_", "private_"
NUMBERS = words("1 2 3 4 5 6 7 8 9 10 11 12")
NAMES = quoted("ann", "Ann", "rene", "René", "bob", "bob ", "strasse", "straße", "", "it's", "zoe", "a,b")
UNICODE_NAMES = (*NAMES, *quoted("🙂", "🙃", "жук", "rene\u0301"))
# A child may spell its parent's key in any way that the collation accepts.
SPELLINGS = ("{}", "{}", "upper({})", "lower({})", "concat({}, ' ')", "replace({}, 'e', 'é')")
# Under these collations, cascades are documented to cause reloads.
OPAQUE_COLLATIONS = ("0900_as_cs", "uca1400_ai_ci")
REACTIONS = ("CASCADE", "CASCADE", "CASCADE", "CASCADE", "SET NULL", "SET NULL", "RESTRICT")


@dataclass(frozen=True)
class Domain:
    declaration: str
    values: tuple[str, ...]
    spellings: tuple[str, ...] = ("{}",)
    # Turns a number of three digits into a value that is probably unused.
    unused: str = "{}"


def domains(engine: str) -> list[Domain]:
    own = ("0900_ai_ci", "0900_as_cs") if engine == MYSQL else ("uca1400_ai_ci", "unicode_520_ci")
    return [
        *[Domain("integer", NUMBERS)] * 4,
        Domain("bigint unsigned", (*NUMBERS, f"'{2**64 - 1}'")),
        Domain("decimal(6,2)", (*NUMBERS, "'-0.5'")),
        Domain("varbinary(16)", (*NAMES, "x'ff00'")),
        Domain(
            "datetime(3)",
            quoted(*(f"2024-02-29 12:00:00.{number}" for number in range(10))),
            unused="concat('2025-01-01 00:00:00.', {})",
        ),
        Domain("char(16) COLLATE latin1_swedish_ci", NAMES, SPELLINGS),
        *(
            Domain(f"varchar(16) COLLATE utf8mb4_{collation}", UNICODE_NAMES, SPELLINGS)
            for collation in ("general_ci", "unicode_ci", "bin", *own)
        ),
    ]


@dataclass(eq=False)
class Column:
    name: str
    domain: Domain


@dataclass(eq=False)
class Table:
    name: str
    own: Column
    # What children refer to. If it contains a foreign key, updates cascade through several levels.
    key: list[Column]
    is_keyless: bool
    has_nullable_key: bool = False
    references: list[Reference] = field(default_factory=list)

    def columns(self) -> list[Column]:
        return [self.own, *(column for each in self.references for column in each.columns)]


@dataclass(eq=False)
class Reference:
    parent: Table
    columns: list[Column]
    # The name of the constraint, unless it has been dropped.
    constraint: str | None = None


def names(columns: list[Column]) -> str:
    return ", ".join(column.name for column in columns)


def unchecked(*statements: str) -> list[str]:
    return ["SET foreign_key_checks = 0", *statements, "SET foreign_key_checks = 1"]


class Graph:
    """The public methods that take a table return the statements of a change, or none if it cannot apply."""

    def __init__(self, model: Model) -> None:
        self._model, self._random = model, model.random
        self.tables: list[Table] = []

    def create(self) -> list[str]:
        count = self._random.choice((2, 3, 3, 4))
        excluded = self._random.randrange(count - 1) if self._model.chance(0.15) else None
        statements = []
        for index in range(count):
            prefix = EXCLUDED if index == excluded else RELATED
            statements.append(self._create_table(prefix, is_last=index == count - 1))
            statements += [self._insert(self.tables[-1], "INSERT IGNORE", 8) for _ in range(3)]
        return statements + (self.add_reference(self.tables[0]) if self._model.chance(0.2) else [])

    def is_traceable(self) -> bool:
        """Returns whether a sink can compute every cascade from its own rows."""
        return not any(
            table.name.startswith(EXCLUDED) or column.domain.declaration.endswith(OPAQUE_COLLATIONS)
            for table in self.tables
            for reference in table.references
            for column in reference.columns
        )

    def _column(self, domain: Domain) -> Column:
        return Column(f"k{self._model.serial()}", domain)

    def _refer(self, table: Table, parent: Table) -> Reference:
        table.references.append(Reference(parent, [self._column(each.domain) for each in parent.key]))
        return table.references[-1]

    def _constraint(self, table: Table, reference: Reference) -> str:
        is_required = reference.columns[0] in table.key
        reactions = [each for each in REACTIONS if not (is_required and each == "SET NULL")]
        reference.constraint = f"fk_{self._model.serial()}"
        return (
            f"CONSTRAINT {reference.constraint} FOREIGN KEY ({names(reference.columns)})"
            f" REFERENCES {reference.parent.name} ({names(reference.parent.key)})"
            f" ON DELETE {self._random.choice(reactions)} ON UPDATE {self._random.choice(reactions)}"
        )

    def _create_table(self, prefix: str, is_last: bool) -> str:
        chance = self._model.chance
        own = self._column(self._random.choice(domains(self._model.source)))
        table = Table(f"{prefix}{self._model.serial()}", own, [own], is_keyless=is_last and chance(0.5))
        table.has_nullable_key = chance(0.3)
        if self.tables:
            inherited = self._refer(table, self.tables[-1]).columns
            if not table.is_keyless and chance(0.5):
                table.key = [*inherited, own] if len(inherited) < 3 and chance(0.7) else inherited
                # MariaDB refuses a cascade from a nullable column into a primary key.
                table.has_nullable_key |= self.tables[-1].has_nullable_key
            if chance(0.3):
                self._refer(table, self._random.choice(self.tables))
        if not table.is_keyless and chance(0.25):
            self._refer(table, table)
        self.tables.append(table)
        parts = [*(f"{each.name} {each.domain.declaration}" for each in table.columns()), "amount integer"]
        if not table.is_keyless:
            # A nullable unique key can be referred to, but does not identify rows.
            surrogate = "id integer AUTO_INCREMENT PRIMARY KEY, UNIQUE"
            kind = self._random.choice((surrogate, "UNIQUE")) if table.has_nullable_key else "PRIMARY KEY"
            parts.append(f"{kind} ({names(table.key)})")
        parts += [self._constraint(table, each) for each in table.references]
        return f"CREATE TABLE {table.name} ({', '.join(parts)})"

    def _rand(self) -> str:
        return f"rand({self._random.randrange(10**6)})"

    def _any_of(self, *values: str) -> str:
        """Returns an expression that chooses again for each row."""
        if len(values) == 1:
            return values[0]
        return f"elt(1 + floor({self._rand()} * {len(values)}), {', '.join(values)})"

    def _some(self, count: int | None = None) -> str:
        return f"ORDER BY {self._rand()} LIMIT {count or self._random.choice((1, 1, 2, 4))}"

    def _spelled(self, reference: Reference, alias: str) -> list[str]:
        return [
            self._any_of(*(each.format(f"{alias}.{column.name}") for each in column.domain.spellings))
            for column in reference.parent.key
        ]

    def _insert(self, table: Table, verb: str, count: int) -> str:
        own = " UNION ALL ".join(f"SELECT {v} v" for v in self._random.choices(table.own.domain.values, k=4))
        values, joins = ["v"], ""
        for index, reference in enumerate(table.references):
            values += self._spelled(reference, f"p{index}")
            joins += f" LEFT JOIN (SELECT * FROM {reference.parent.name} {self._some(4)}) p{index} ON TRUE"
        return (
            f"{verb} INTO {table.name} ({names(table.columns())}, amount)"
            f" SELECT {', '.join(values)}, 0 FROM ({own}) own{joins} {self._some(count)}"
        )

    def insert(self, table: Table) -> list[str]:
        """Also gives the new rows descendants, so that later cascades find rows."""
        return [self._insert(each, "INSERT IGNORE", 8) for each in self.tables[self.tables.index(table) :]]

    def delete(self, table: Table) -> list[str]:
        refill = self.insert(table) if self._model.chance(0.6) else []
        return [f"DELETE IGNORE FROM {table.name} {self._some()}", *refill]

    def update(self, table: Table) -> list[str]:
        return [f"UPDATE {table.name} SET amount = amount + 1 {self._some()}"]

    def update_key(self, table: Table) -> list[str]:
        name, domain = table.own.name, table.own.domain
        unused = domain.unused.format(f"100 + floor({self._rand()} * 900)")
        reused, respelled = (
            self._random.choice(domain.values),
            self._random.choice(domain.spellings).format(name),
        )
        value = self._any_of(unused, unused, reused, respelled)
        return [f"UPDATE IGNORE {table.name} SET {name} = {value} {self._some(4)}"]

    def _adopt(self, table: Table, reference: Reference) -> str:
        pairs = zip(reference.columns, self._spelled(reference, "p"), strict=True)
        return (
            f"UPDATE IGNORE {table.name} c JOIN (SELECT * FROM {reference.parent.name} {self._some(1)}) p"
            f" SET {', '.join(f'c.{column.name} = {value}' for column, value in pairs)}"
            f" WHERE {self._rand()} < 0.3"
        )

    def change_parent(self, table: Table) -> list[str]:
        return [self._adopt(table, self._random.choice(table.references))] if table.references else []

    def replace(self, table: Table) -> list[str]:
        columns = names(table.columns())
        rows = f"SELECT {columns}, amount + 1 FROM {table.name} {self._some()}"
        return [f"REPLACE INTO {table.name} ({columns}, amount) {rows}"]

    def write(self, table: Table) -> list[str]:
        changes = (self.insert, self.delete, self.delete, self.update, self.update_key, self.update_key)
        return self._random.choice(changes)(table)

    def write_unchecked(self, table: Table) -> list[str]:
        return unchecked(*self._random.choice((self.delete, self.update_key))(table))

    def transaction(self, table: Table) -> list[str]:
        statements = [
            each for t in (table, *self._random.choices(self.tables, k=3)) for each in self.write(t)
        ]
        if self._model.chance(0.3):
            statements += ["SAVEPOINT undone", *self.delete(table), "ROLLBACK TO undone"]
        return ["; ".join(["BEGIN", *statements, "COMMIT"])]

    def add_reference(self, table: Table) -> list[str]:
        """The parent can be a descendant, which closes a cycle."""
        reference = self._refer(table, self._random.choice([t for t in self.tables if not t.is_keyless]))
        columns = ", ".join(f"ADD {each.name} {each.domain.declaration}" for each in reference.columns)
        # Orphans would fail the check of the table's other constraints.
        statements = unchecked(
            f"ALTER TABLE {table.name} {columns}, ADD {self._constraint(table, reference)}"
        )
        return statements + [self._adopt(table, reference) for _ in range(2)]

    def change_reference(self, table: Table) -> list[str]:
        if not table.references:
            return []
        reference, statements = self._random.choice(table.references), []
        if reference.constraint:
            statements.append(f"ALTER TABLE {table.name} DROP FOREIGN KEY {reference.constraint}")
            reference.constraint = None
        statements += self.write(reference.parent)
        if self._model.chance(0.7):
            statements += unchecked(f"ALTER TABLE {table.name} ADD {self._constraint(table, reference)}")
        return statements + self.write(reference.parent)

    def rename_table(self, table: Table) -> list[str]:
        old, table.name = table.name, f"{table.name.split('_')[0]}_{self._model.serial()}"
        return [f"RENAME TABLE {old} TO {table.name}", *self.write(table)]

    def rename_column(self, table: Table) -> list[str]:
        column = self._random.choice(table.columns())
        # MySQL 8.4.2 then fails with error 1146, and stops applying the children's foreign keys.
        if self._model.source == MYSQL and column in table.key[1:]:
            return []
        old, column.name = column.name, f"k{self._model.serial()}"
        return [f"ALTER TABLE {table.name} RENAME COLUMN {old} TO {column.name}", *self.write(table)]

    def force_reload(self, table: Table) -> list[str]:
        """Cascades reach the table and its descendants while it is loaded again."""
        declaration = f"decimal(12,{self._model.serial() % 5})"
        retyping = unchecked(f"ALTER TABLE {table.name} MODIFY amount {declaration}")
        return retyping + self.transaction(self.tables[0])

    def truncate(self, table: Table) -> list[str]:
        return [*unchecked(f"TRUNCATE {table.name}"), *self.insert(table)]


Change = Callable[[Graph, Table], list[str]]
ROW_CHANGES: dict[str, Change] = {
    "insert related rows": Graph.insert,
    "delete parents": Graph.delete,
    "update referenced keys": Graph.update_key,
    "change parent": Graph.change_parent,
    "REPLACE parents": Graph.replace,
    "write without foreign key checks": Graph.write_unchecked,
    "transaction with cascades": Graph.transaction,
}
SCHEMA_CHANGES: dict[str, Change] = {
    "add foreign key": Graph.add_reference,
    "change or drop foreign key": Graph.change_reference,
    "rename related table": Graph.rename_table,
    "rename related column": Graph.rename_column,
    "retype column of related table": Graph.force_reload,
    "truncate related table": Graph.truncate,
}
