"""Generates DML. Each change returns its statements, or none if it does not apply to the table."""

from collections.abc import Callable

from tests.harness.engines import family

from .model import Column, Model, Table

Change = Callable[[Model, Table], list[str]]


def insert_rows(model: Model, table: Table, count: int, given: dict[Column, str] | None = None) -> str:
    given = given or {}
    # A column with a default is sometimes omitted, and otherwise may get an explicit NULL.
    columns = [c for c in table.written_columns() if c in given or not (c.default and model.chance(0.3))]

    def value(column: Column, number: int) -> str:
        if column in given:
            return given[column]
        if column.keys:
            return column.key_value(number)
        if column.values:
            return model.value(column, large_share=min(0.4, 3 / count))
        return str(model.random.choice(list(table.partitions)))

    numbers = [table.take_number() for _ in range(count)]
    rows = ", ".join(f"({', '.join(value(column, number) for column in columns)})" for number in numbers)
    table.estimated_rows += count
    return f"INSERT INTO {model.quote(table)} ({model.quote(*columns)}) VALUES {rows}"


def some_rows(model: Model, table: Table, count: int) -> str:
    """Returns a WHERE clause for at most `count` rows."""
    key = model.quote(*table.candidates[0])
    offset = model.random.randint(0, max(0, table.estimated_rows - count))
    chosen = f"SELECT {key} FROM {model.quote(table)} ORDER BY {key} LIMIT {count} OFFSET {offset}"
    return f"WHERE ({key}) IN (SELECT {key} FROM ({chosen}) chosen)"


def insert(model: Model, table: Table) -> list[str]:
    return [insert_rows(model, table, model.random.choice((1, 1, 2, 8)))]


def update(model: Model, table: Table) -> list[str]:
    columns = table.ordinary_columns()
    changed = model.random.sample(columns, min(len(columns), model.random.choice((1, 1, 3))))
    values = ", ".join(f"{model.quote(column)} = {model.value(column, 0.2)}" for column in changed)
    rows = some_rows(model, table, model.random.choice((1, 1, 4, 30)))
    return [f"UPDATE {model.quote(table)} SET {values} {rows}"]


def update_key(model: Model, table: Table) -> list[str]:
    candidate = next(group for group in table.candidates if set(group) <= set(table.key))
    first = candidate[0]
    if table.partitions and model.chance(0.5):
        values = f"{model.quote(table.key[-1])} = {model.random.choice(list(table.partitions))}"
        count = 3
    elif first.keys and first.keys.rewrite and model.chance(0.5):
        name = model.quote(first)
        values = f"{name} = {first.keys.rewrite.format(column=name, amount=model.serial() * 10_000)}"
        count = 5
    else:
        number = table.take_number()
        values = ", ".join(f"{model.quote(column)} = {column.key_value(number)}" for column in candidate)
        count = 1
    return [f"UPDATE {model.quote(table)} SET {values} {some_rows(model, table, count)}"]


def delete(model: Model, table: Table) -> list[str]:
    count = model.random.choice((1, 1, 3))
    statement = f"DELETE FROM {model.quote(table)} {some_rows(model, table, count)}"
    table.estimated_rows = max(0, table.estimated_rows - count)
    return [statement]


def reuse_key(model: Model, table: Table) -> list[str]:
    if table.next_number == 0:
        return []
    number = model.random.randrange(table.next_number)
    candidate = next(group for group in table.candidates if set(group) <= set(table.key))
    given = {column: column.key_value(number) for column in candidate}
    condition = " AND ".join(f"{model.quote(column)} = {value}" for column, value in given.items())
    table.estimated_rows = max(0, table.estimated_rows - 1)
    return [f"DELETE FROM {model.quote(table)} WHERE {condition}", insert_rows(model, table, 1, given)]


def any_write(model: Model, table: Table) -> list[str]:
    return model.random.choice((insert, update, update, update_key, delete, reuse_key))(model, table)


def several_writes(model: Model) -> list[str]:
    tables = model.random.choices(model.tables, k=model.random.randint(2, 4))
    return [statement for table in tables for statement in any_write(model, table)]


def transaction(model: Model, table: Table) -> list[str]:
    statements = any_write(model, table) + several_writes(model)
    if model.chance(0.3):
        statements += ["SAVEPOINT undone", *several_writes(model), "ROLLBACK TO SAVEPOINT undone"]
    return ["; ".join(["BEGIN", *statements, "COMMIT"])]


def rollback(model: Model, table: Table) -> list[str]:
    return ["; ".join(["BEGIN", *any_write(model, table), *several_writes(model), "ROLLBACK"])]


def insert_unholdable(model: Model, table: Table) -> list[str]:
    """Adds a column, and a row with a value that the target's type for that column cannot hold."""
    choices = [
        (values, value)
        for values in model.catalog.values
        for value, unable in values.limited.items()
        if family(model.target) in unable
    ]
    if not choices:
        return []
    values, value = model.random.choice(choices)
    column = Column(model.column_name(table.columns), values.declaration, values, nullable=True)
    table.columns.append(column)
    table.has_unholdable_value = True
    return [
        f"ALTER TABLE {model.quote(table)} ADD COLUMN {model.definition(column)}",
        insert_rows(model, table, 1, {column: value}),
    ]


CHANGES: dict[str, Change] = {
    "insert": insert,
    "update": update,
    "update key": update_key,
    "delete": delete,
    "reuse key": reuse_key,
    "transaction": transaction,
    "rollback": rollback,
}
