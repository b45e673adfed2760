"""Generates the changes of ordered cases. A change that does not apply returns no statements."""

from collections.abc import Callable, Mapping

from .. import cases, row_changes
from ..column_changes import add, alter, set_type
from ..model import Column, Model, Table
from ..row_changes import any_write, insert_rows, some_rows
from ..table_changes import drop_key_clause
from .model import BASE, SCHEMAS, OrderedModel

Change = Callable[[OrderedModel, Table], list[str]]
NEEDS_KEY = ("change key", "change key in two statements", "create table as", "remove key", "change identity")
NEEDS_NO_KEY = ("duplicate rows", "change one duplicate", "add key")
# A new label cannot be used before its commit.
NEEDS_OWN_TRANSACTION = ("roll back DDL", "add enum label")


def duplicate_rows(model: OrderedModel, table: Table) -> list[str]:
    name, columns = model.quote(table), model.quote(*table.written_columns())
    rows = f"SELECT {columns} FROM {name}, generate_series(1, 2) {some_rows(model, table, 3)}"
    return [f"INSERT INTO {name} ({columns}) {rows}"]


def change_one_duplicate(model: OrderedModel, table: Table) -> list[str]:
    name, column = model.quote(table), model.random.choice(table.ordinary_columns())
    copies = f"count(*) OVER (PARTITION BY {model.quote(*table.key)})"
    row = f"WHERE (tableoid, ctid) = (SELECT tableoid, ctid FROM {name} ORDER BY {copies} DESC LIMIT 1)"
    update = f"UPDATE {name} SET {model.quote(column)} = {model.value(column, 0.2)} {row}"
    return [*duplicate_rows(model, table), model.random.choice((update, f"DELETE FROM {name} {row}"))]


def remove_key(model: OrderedModel, table: Table) -> list[str]:
    table.is_keyless = table.full_identity = True
    return [
        *model.set_identity(table, "FULL"),
        f"DROP INDEX IF EXISTS {table.constraint}_unique",
        alter(model, table, drop_key_clause(model, table)),
        *duplicate_rows(model, table),
    ]


def add_key(model: OrderedModel, table: Table) -> list[str]:
    table.is_keyless = False
    name, statements = model.quote(table), []
    for group in table.candidates:
        kept = f"SELECT DISTINCT ON ({model.quote(*group)}) tableoid, ctid FROM {name}"
        statements.append(f"DELETE FROM {name} WHERE (tableoid, ctid) NOT IN ({kept})")
    return [*statements, alter(model, table, f"ADD {model.primary_key(table)}")]


def change_identity(model: OrderedModel, table: Table) -> list[str]:
    if table.partitions or model.chance(0.5):
        table.full_identity = not table.full_identity
        return model.set_identity(table, "FULL" if table.full_identity else "DEFAULT")
    table.full_identity = False
    index, columns = f"{table.constraint}_unique", table.candidates[1]
    return [
        alter(model, table, *(f"ALTER COLUMN {model.quote(column)} SET NOT NULL" for column in columns)),
        f"CREATE UNIQUE INDEX IF NOT EXISTS {index} ON {model.quote(table)} ({model.quote(*columns)})",
        *model.set_identity(table, f"USING INDEX {index}"),
    ]


def create_index(model: OrderedModel, table: Table) -> list[str]:
    first, second = (model.quote(group[0]) for group in table.candidates)
    column = model.random.choice(table.ordinary_columns())
    name = model.quote(column)
    choices = [
        f"({second})",
        f"({second} DESC NULLS LAST, {first} NULLS FIRST)",
        f"({second}) INCLUDE ({first}) WITH (fillfactor = 70)",
        f"({first}) WHERE {name} IS NOT NULL",
        f"(({name} IS NULL), {second})",
        f"USING hash ({second})",
    ]
    for_type = {
        "text": f"(md5({name} || 'it''s; --'))",
        "varchar(20)": f"({name} varchar_pattern_ops) WHERE {name} IN ('plain', 'it''s')",
        "varchar(200)": f'(lower({name}) COLLATE "C")',
        "jsonb": f"USING gin ({name} jsonb_path_ops)",
        "tsvector": f"USING gist ({name})",
        "hstore": f"USING gist ({name})",
        "mood": f"({first}) WHERE {name} <> 'happy'",
    }
    if column.declaration in for_type:
        choices, column.pinned = [for_type[column.declaration]], True
    model.indexes.append(model.quote(f"{model.table_name()}_index"))
    return [f"CREATE INDEX {model.indexes[-1]} ON {model.quote(table)} {model.random.choice(choices)}"]


def drop_index(model: OrderedModel, _: Table) -> list[str]:
    return [f"DROP INDEX IF EXISTS {model.indexes.pop(0)}"] if model.indexes else []


def exchange(rename: str, first: str, second: str, spare: str) -> list[str]:
    return [rename.format(*names) for names in ((first, spare), (second, first), (spare, second))]


def exchange_index_names(model: OrderedModel, table: Table) -> list[str]:
    creation = create_index(model, table) if len(model.indexes) < 2 else []
    if len(model.indexes) < 2:
        return creation
    first, second = model.random.sample(model.indexes, 2)
    return creation + exchange("ALTER INDEX IF EXISTS {} RENAME TO {}", first, second, "spare")


def exchange_table_names(model: OrderedModel, table: Table) -> list[str]:
    other = model.random.choice(model.tables)
    if other is table:
        return []
    table.name, other.name = other.name, table.name
    return exchange("ALTER TABLE {} RENAME TO {}", model.quote(table), model.quote(other), "spare")


def move_table(model: OrderedModel, table: Table) -> list[str]:
    return [alter(model, table, f"SET SCHEMA {model.random.choice(SCHEMAS)}")]


def column_of_type(model: OrderedModel, table: Table, declaration: str) -> tuple[Column, list[str]]:
    """Also returns the statements that add the column, if the table has none."""
    for column in table.ordinary_columns():
        if column.declaration == declaration:
            return column, []
    column = Column(
        model.column_name(table.columns), declaration, model.catalog.named(declaration), nullable=True
    )
    return column, add(model, table, column)


def add_label(model: OrderedModel, table: Table) -> list[str]:
    column, statements = column_of_type(model, table, "mood")
    label, position = (
        f"'label {model.serial()}'",
        model.random.choice(("", "BEFORE 'happy'", "AFTER 'happy'")),
    )
    statements += [
        f"ALTER TYPE mood ADD VALUE {label} {position}",
        insert_rows(model, table, 2, {column: label}),
    ]
    if model.chance(0.3):
        statements.append(f"ALTER TYPE mood RENAME VALUE {label} TO 'label {model.serial()}'")
    return statements


def exchange_labels(model: OrderedModel, table: Table) -> list[str]:
    column, statements = column_of_type(model, table, "mood")
    return [
        *statements,
        insert_rows(model, table, 1, {column: "'happy'"}),
        *exchange("ALTER TYPE mood RENAME VALUE {} TO {}", "'happy'", "'so, so'", "'spare'"),
    ]


def replace_enum(model: OrderedModel, _: Table) -> list[str]:
    """Gives the name to a new type, which is how migration tools remove labels."""
    users = [
        (table, column) for table in model.tables for column in table.columns if "mood" in column.declaration
    ]
    if not users or any(column.pinned for _, column in users):
        return []
    statements = [f"ALTER TYPE mood RENAME TO mood_{model.serial()}"]
    statements += [each for each in BASE.preamble if each.startswith("CREATE TYPE mood")]
    for table, column in users:
        column.default = None
        using = f"regexp_replace({{}}::text, 'label [0-9]+', 'happy')::{column.declaration}"
        statements += set_type(model, table, column, using)
    return statements


def insert_large_row(model: OrderedModel, table: Table) -> list[str]:
    """The row is larger than a record."""
    column, statements = column_of_type(model, table, "text")
    return [*statements, insert_rows(model, table, 1, {column: "repeat('large é ', 130000)"})]


def rewrite_table(model: OrderedModel, table: Table) -> list[str]:
    if table.partitions or table.is_keyless:
        return []
    return [f"CLUSTER {model.quote(table)} USING {table.constraint}"]


def roll_back_ddl(model: OrderedModel, table: Table) -> list[str]:
    name = model.quote(table)
    last = model.random.choice((f"DROP TABLE {name}", f"TRUNCATE {name}", f"UPDATE {name} SET undone = 2"))
    return [f"BEGIN; {alter(model, table, 'ADD COLUMN undone integer DEFAULT 1')}; {last}; ROLLBACK"]


ROW_CHANGES: dict[str, Change] = {
    **row_changes.CHANGES,
    "duplicate rows": duplicate_rows,
    "change one duplicate": change_one_duplicate,
}
SCHEMA_CHANGES: dict[str, Change] = {
    **cases.SCHEMA_CHANGES,
    "remove key": remove_key,
    "add key": add_key,
    "change identity": change_identity,
    "create index": create_index,
    "drop index": drop_index,
    "exchange index names": exchange_index_names,
    "exchange table names": exchange_table_names,
    "move table to another schema": move_table,
    "add enum label": add_label,
    "exchange enum labels": exchange_labels,
    "replace enum": replace_enum,
    "insert large row": insert_large_row,
    "rewrite table": rewrite_table,
    "roll back DDL": roll_back_ddl,
}


def choose[M: Model](
    model: M, choices: Mapping[str, Callable[[M, Table], list[str]]]
) -> tuple[str, list[str]]:
    """Returns the kind and the statements of a change that applies."""
    while True:
        table = model.random.choice(model.tables)
        kinds = [kind for kind in choices if kind not in (NEEDS_KEY if table.is_keyless else NEEDS_NO_KEY)]
        if table.partitions and model.chance(0.3):
            kinds = [kind for kind in kinds if kind.endswith("partition")] or kinds
        kind = model.random.choice(kinds)
        if statements := choices[kind](model, table):
            return kind, statements


def migration(model: OrderedModel) -> list[str]:
    """Mixes DDL and writes in one transaction."""
    choices = {kind: change for kind, change in SCHEMA_CHANGES.items() if kind not in NEEDS_OWN_TRANSACTION}
    statements = any_write(model, model.random.choice(model.tables))
    for _ in range(model.random.randint(1, 3)):
        statements += choose(model, choices)[1] + row_changes.several_writes(model)
    parts = (each.removeprefix("BEGIN; ").removesuffix("; COMMIT") for each in statements)
    return ["; ".join(["BEGIN", *parts, "COMMIT"])]
