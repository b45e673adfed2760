"""Generates DDL on keys, tables and partitions. A change that does not apply returns no statements."""

from copy import deepcopy

from .column_changes import alter
from .model import PARTITION_COLUMN, Model, Table
from .row_changes import Change, any_write, insert, insert_rows, some_rows

MAX_TABLES = 5


def choose_another_key(model: Model, table: Table) -> None:
    first, second = table.candidates
    suffix = [column for column in table.key if column.name == PARTITION_COLUMN]
    keys = [key + suffix for key in (first, second, first + second[:1], second + first[:1], first[::-1])]
    table.key = model.random.choice([key for key in keys if key != table.key])


def drop_key_clause(model: Model, table: Table) -> str:
    return f"DROP CONSTRAINT {table.constraint}" if model.is_postgres else "DROP PRIMARY KEY"


def change_key(model: Model, table: Table) -> list[str]:
    choose_another_key(model, table)
    return [alter(model, table, drop_key_clause(model, table), f"ADD {model.primary_key(table)}")]


def writes_without_key(model: Model, table: Table) -> list[str]:
    # PostgreSQL rejects updates and deletes in a published table that has no replica identity.
    can_update = not model.is_postgres or table.full_identity
    return insert(model, table) + (any_write(model, table) if can_update else [])


def change_key_in_two_statements(model: Model, table: Table) -> list[str]:
    statements = [alter(model, table, drop_key_clause(model, table)), *writes_without_key(model, table)]
    choose_another_key(model, table)
    return [*statements, alter(model, table, f"ADD {model.primary_key(table)}")]


def truncate(model: Model, table: Table) -> list[str]:
    # Later rows reuse the keys, so that a truncation that is applied late or twice is noticed.
    table.next_number = table.estimated_rows = 0
    refill = [insert_rows(model, table, 6)] if model.chance(0.7) else []
    return [f"TRUNCATE TABLE {model.quote(table)}", *refill]


def create_filled(model: Model, table: Table, rows: int) -> list[str]:
    model.tables.append(table)
    return model.create(table) + ([insert_rows(model, table, rows)] if rows else [])


def create_table(model: Model, _: Table) -> list[str]:
    if len(model.tables) >= MAX_TABLES:
        return []
    return create_filled(model, model.new_table(model.table_name()), model.random.choice((0, 3, 10)))


def clone(model: Model, table: Table, name: str) -> Table:
    """Returns a table like this one, without partitions. The caller adds it to the model."""
    twin = deepcopy(table, {id(each): each for each in model.catalog.keys + model.catalog.values})
    twin.name, twin.constraint, twin.partitions = name, f"key_{model.serial()}", {}
    return twin


def create_table_as(model: Model, table: Table) -> list[str]:
    if table.partitions or len(model.tables) >= MAX_TABLES:
        return []
    twin = clone(model, table, model.table_name())
    twin.columns, twin.full_identity = twin.written_columns(), False
    for column in twin.columns:
        column.default, column.pinned = None, False
    model.tables.append(twin)
    return [
        f"CREATE TABLE {model.quote(twin)} AS SELECT {model.quote(*twin.columns)} FROM {model.quote(table)}",
        *(writes_without_key(model, twin) if model.chance(0.5) else []),
        alter(model, twin, f"ADD {model.primary_key(twin)}"),
    ]


def rename_table(model: Model, table: Table) -> list[str]:
    old_name, table.name = table.name, model.table_name()
    return [f"ALTER TABLE {model.quote(old_name)} RENAME TO {model.quote(table)}"]


def swap_tables(model: Model, table: Table) -> list[str]:
    """Replaces a table with a changed copy, as online migration tools do."""
    if table.partitions:
        return []
    twin = clone(model, table, model.table_name())
    columns, kept = model.quote(*table.written_columns()), max(1, table.estimated_rows * 2 // 3)
    rows = f"SELECT {columns} FROM {model.quote(table)} {some_rows(model, table, kept)}"
    twin.estimated_rows = kept
    statements = [*model.create(twin), f"INSERT INTO {model.quote(twin)} ({columns}) {rows}"]
    statements += any_write(model, twin)
    name, shadow, retired = model.quote(table), model.quote(twin), model.quote(model.table_name())
    if model.is_postgres:
        renames = f"ALTER TABLE {name} RENAME TO {retired}; ALTER TABLE {shadow} RENAME TO {name}"
        statements.append(f"BEGIN; {renames}; COMMIT")
    else:
        statements.append(f"RENAME TABLE {name} TO {retired}, {shadow} TO {name}")
    twin.name = table.name
    model.tables[model.tables.index(table)] = twin
    return [*statements, f"DROP TABLE {retired}"]


def recreate_table(model: Model, table: Table) -> list[str]:
    is_alike = not table.partitions and model.chance(0.5)
    successor = clone(model, table, table.name) if is_alike else model.new_table(table.name)
    successor.next_number = successor.estimated_rows = 0
    model.tables.remove(table)
    return [
        f"DROP TABLE {model.quote(table)}",
        *create_filled(model, successor, model.random.choice((0, 4, 4))),
    ]


def drop_table(model: Model, table: Table) -> list[str]:
    if len(model.tables) < 2:
        return []
    model.tables.remove(table)
    return [f"DROP TABLE {model.quote(table)}"]


def attach_partition(model: Model, table: Table) -> list[str]:
    """Fills a separate table, whose rows then join the partitioned one without being logged."""
    if not table.partitions:
        return []
    value = model.serial()
    partition, name = f"part_{value}", model.quote(table)
    staged = clone(model, table, partition)
    creation = model.create(staged)
    staged.partitions = {value: partition}
    rows = insert_rows(model, staged, 5)
    table.partitions[value] = partition
    table.next_number, table.estimated_rows = staged.next_number, staged.estimated_rows
    if model.is_postgres:
        return [*creation, rows, f"ALTER TABLE {name} ATTACH PARTITION {partition} FOR VALUES IN ({value})"]
    return [
        f"ALTER TABLE {name} ADD PARTITION (PARTITION {partition} VALUES IN ({value}))",
        *exchange(model, table, partition, rows),
        f"DROP TABLE {partition}",
    ]


def exchange(model: Model, table: Table, partition: str, *preparation: str) -> list[str]:
    """Exchanges a MySQL partition with a new table of the same name."""
    name = model.quote(table)
    return [
        # A table with instantly added or dropped columns must be rebuilt first.
        f"ALTER TABLE {name} FORCE",
        f"CREATE TABLE {partition} LIKE {name}",
        f"ALTER TABLE {partition} REMOVE PARTITIONING",
        *preparation,
        f"ALTER TABLE {name} EXCHANGE PARTITION {partition} WITH TABLE {partition}",
    ]


def remove_partition(model: Model, table: Table) -> str:
    table.estimated_rows -= table.estimated_rows // len(table.partitions)
    return table.partitions.pop(model.random.choice(list(table.partitions)))


def detach_partition(model: Model, table: Table) -> list[str]:
    """Turns a partition into a table, which must be copied too, but which no later step changes."""
    if len(table.partitions) < 2:
        return []
    partition = remove_partition(model, table)
    if table.has_unholdable_value:
        model.unholdable_tables.add(partition)
    if model.is_postgres:
        return [alter(model, table, f"DETACH PARTITION {partition}")]
    return [*exchange(model, table, partition), alter(model, table, f"DROP PARTITION {partition}")]


def drop_partition(model: Model, table: Table) -> list[str]:
    if len(table.partitions) < 2:
        return []
    partition = remove_partition(model, table)
    return [
        f"DROP TABLE {partition}" if model.is_postgres else alter(model, table, f"DROP PARTITION {partition}")
    ]


def truncate_partition(model: Model, table: Table) -> list[str]:
    if not table.partitions:
        return []
    partition = model.random.choice(list(table.partitions.values()))
    table.estimated_rows -= table.estimated_rows // len(table.partitions)
    if model.is_postgres:
        return [f"TRUNCATE TABLE {partition}"]
    return [alter(model, table, f"TRUNCATE PARTITION {partition}")]


CHANGES: dict[str, Change] = {
    "change key": change_key,
    "change key in two statements": change_key_in_two_statements,
    "truncate": truncate,
    "create table": create_table,
    "create table as": create_table_as,
    "rename table": rename_table,
    "swap tables": swap_tables,
    "recreate table": recreate_table,
    "drop table": drop_table,
    "attach partition": attach_partition,
    "detach partition": detach_partition,
    "drop partition": drop_partition,
    "truncate partition": truncate_partition,
}
