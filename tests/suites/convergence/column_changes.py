"""Generates DDL on columns. Each change returns its statements, or none if it does not apply to the table."""

from dataclasses import replace

from .column_types import COUNTER, TypeChange
from .model import Column, Model, Table
from .row_changes import Change, any_write


def alter(model: Model, table: Table, *clauses: str) -> str:
    return f"ALTER TABLE {model.quote(table)} {', '.join(clauses)}"


def alterable(model: Model, table: Table) -> list[Column]:
    """Returns the ordinary columns that nothing depends on, in random order."""
    columns = [column for column in table.ordinary_columns() if not column.pinned]
    return model.random.sample(columns, len(columns))


def add(model: Model, table: Table, column: Column) -> list[str]:
    is_first = not model.is_postgres and not column.automatic and model.chance(0.2)
    table.columns.insert(0 if is_first else len(table.columns), column)
    return [alter(model, table, f"ADD COLUMN {model.definition(column)}{' FIRST' if is_first else ''}")]


def add_nullable(model: Model, table: Table) -> list[str]:
    column = model.ordinary_column(table)
    return add(model, table, replace(column, nullable=True, default=None))


def add_with_constant_default(model: Model, table: Table) -> list[str]:
    column = model.ordinary_column(table)
    assert column.values
    column.default = model.constant_default(column.values)
    # MySQL cannot add a spatial column that is NOT NULL to a table with rows.
    column.nullable |= column.declaration == "point"
    statements = add(model, table, column)
    if model.chance(0.3):
        # Existing rows keep a value that the catalog no longer shows.
        column.default = None
        statements.append(alter(model, table, f"ALTER COLUMN {model.quote(column)} DROP DEFAULT"))
    return statements


def add_with_volatile_default(model: Model, table: Table) -> list[str]:
    declaration, default = model.random.choice(model.catalog.volatile_defaults)
    name, values = model.column_name(table.columns), model.catalog.named(declaration)
    return add(model, table, Column(name, declaration, values, nullable=model.chance(0.5), default=default))


def add_serial(model: Model, table: Table) -> list[str]:
    if table.partitions or any(column.automatic for column in table.columns):
        return []
    declaration, clause = "bigint", "NOT NULL AUTO_INCREMENT UNIQUE"
    if model.is_postgres:
        choices = (("serial", "NOT NULL"), ("bigint", "GENERATED ALWAYS AS IDENTITY"))
        declaration, clause = model.random.choice(choices)
    return add(model, table, Column(model.column_name(table.columns), declaration, automatic=clause))


def add_generated(model: Model, table: Table) -> list[str]:
    base = model.random.choice(table.ordinary_columns())
    base.pinned = True
    name = model.quote(base)
    expression = f"CASE WHEN {name} IS NULL THEN 0 ELSE 1 END"
    if base.declaration in ("smallint", "integer", "bigint"):
        expression = f"{name} % 7"
    elif base.declaration in ("text", "varchar(20)", "varchar(200)"):
        expression = f"char_length({name})"
    storage = "STORED" if model.is_postgres or model.chance(0.5) else "VIRTUAL"
    clause = f"GENERATED ALWAYS AS ({expression}) {storage}"
    return add(model, table, Column(model.column_name(table.columns), "bigint", automatic=clause))


def drop(model: Model, table: Table) -> list[str]:
    columns = alterable(model, table)
    if len(columns) < 2:
        return []
    table.columns.remove(columns[0])
    table.dropped_names.append(columns[0].name)
    return [alter(model, table, f"DROP COLUMN {model.quote(columns[0])}")]


def add_again(model: Model, table: Table) -> list[str]:
    """Adds a column under a dropped name, half of the time with the type that it has just had."""
    names = [name for name in table.dropped_names if all(column.name != name for column in table.columns)]
    if names and model.chance(0.5):
        return add(
            model, table, replace(model.ordinary_column(table), name=names[-1], nullable=True, default=None)
        )
    before = list(table.columns)
    statements = drop(model, table)
    if not statements:
        return []
    dropped = next(column for column in before if column not in table.columns)
    if model.chance(0.5):
        statements += any_write(model, table)
    return statements + add(model, table, replace(dropped, nullable=True, default=None))


def rename_to(model: Model, table: Table, column: Column, name: str) -> str:
    statement = alter(model, table, f"RENAME COLUMN {model.quote(column)} TO {model.quote(name)}")
    table.dropped_names.append(column.name)
    column.name = name
    # The copy also keeps a column under a name that lasts only until the next statement.
    model.record_history()
    return statement


def rename(model: Model, table: Table) -> list[str]:
    columns = alterable(model, table)
    return [rename_to(model, table, columns[0], model.column_name(table.columns))] if columns else []


def rename_key_column(model: Model, table: Table) -> list[str]:
    return [rename_to(model, table, table.key[0], model.column_name(table.columns))]


def swap(model: Model, table: Table) -> list[str]:
    columns = alterable(model, table)
    if len(columns) < 2:
        return []
    # Columns of one type are preferred, because swapping them leaves the table's schema unchanged.
    pairs = [(a, b) for a in columns for b in columns if a is not b and a.declaration == b.declaration]
    first, second = pairs[0] if pairs else columns[:2]
    names = first.name, second.name
    return [
        rename_to(model, table, first, f"c{model.serial()}"),
        rename_to(model, table, second, names[0]),
        rename_to(model, table, first, names[1]),
    ]


def set_type(model: Model, table: Table, column: Column, using: str | None) -> list[str]:
    """Returns the statements that give the column the declaration that the model already has."""
    name = model.quote(column)
    if model.is_postgres:
        clause = f"ALTER COLUMN {name} TYPE {column.declaration}"
        if using:
            clause += f" USING {using.format(name)}"
        return [alter(model, table, f"ALTER COLUMN {name} DROP DEFAULT", clause)]
    preparation = [f"UPDATE {model.quote(table)} SET {name} = {using.format(name)}"] if using else []
    return [*preparation, alter(model, table, f"MODIFY COLUMN {model.definition(column)}")]


def change_type(model: Model, table: Table, changes: tuple[TypeChange, ...]) -> list[str]:
    for column in alterable(model, table):
        if matching := [change for change in changes if change.old == column.declaration]:
            change = model.random.choice(matching)
            column.declaration, column.values, column.default = (
                change.new,
                model.catalog.named(change.new),
                None,
            )
            return set_type(model, table, column, change.using)
    return []


def change_key_type(model: Model, table: Table) -> list[str]:
    column = next((column for column in table.key if column.keys is COUNTER), None)
    if not column:
        return []
    column.declaration = model.random.choice(("bigint", "decimal(20,2)", "varchar(40)"))
    if column.declaration == "varchar(40)":
        column.keys = replace(COUNTER, rewrite=None)
    else:
        column.keys = replace(COUNTER, declaration=column.declaration)
    rewrites = model.is_postgres and model.chance(0.5)
    return set_type(model, table, column, f"{{}} + {model.serial() * 10_000}" if rewrites else None)


def change_nullability(model: Model, table: Table) -> list[str]:
    columns = alterable(model, table)
    if not columns:
        return []
    column = columns[0]
    name = model.quote(column)
    column.nullable = not column.nullable
    statements = []
    if not column.nullable:
        statements.append(
            f"UPDATE {model.quote(table)} SET {name} = {model.value(column, 0)} WHERE {name} IS NULL"
        )
    clause = f"MODIFY COLUMN {model.definition(column)}"
    if model.is_postgres:
        clause = f"ALTER COLUMN {name} {'DROP' if column.nullable else 'SET'} NOT NULL"
    return [*statements, alter(model, table, clause)]


CHANGES: dict[str, Change] = {
    "add nullable column": add_nullable,
    "add column with constant default": add_with_constant_default,
    "add column with volatile default": add_with_volatile_default,
    "add serial column": add_serial,
    "add generated column": add_generated,
    "drop column": drop,
    "add dropped column again": add_again,
    "rename column": rename,
    "rename key column": rename_key_column,
    "swap columns": swap,
    "widen type": lambda model, table: change_type(model, table, model.catalog.widenings),
    "change type": lambda model, table: change_type(model, table, model.catalog.conversions),
    "change key type": change_key_type,
    "change nullability": change_nullability,
}
