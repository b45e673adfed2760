"""Generates the changes of ordered cases from MySQL and MariaDB, other than those of foreign keys."""

from random import Random

from tests.harness.engines import MYSQL

from .. import cases, row_changes
from ..column_changes import add_nullable, alter
from ..model import Model, Table
from ..row_changes import Change, any_write, some_rows
from ..table_changes import clone


class MysqlModel(Model):
    def __init__(self, random: Random, source: str) -> None:
        # With this target, the model omits no value. Other targets must cast them.
        super().__init__(random, source, MYSQL)

    def new_table(self, name: str, *, partitioned: bool = False) -> Table:
        table = super().new_table(name, partitioned=partitioned)
        table.is_keyless = self.chance(0.3)
        return table


def duplicate_rows(model: Model, table: Table) -> list[str]:
    name, columns = model.quote(table), model.quote(*table.written_columns())
    return [f"INSERT INTO {name} ({columns}) SELECT {columns} FROM {name} {some_rows(model, table, 3)}"]


def change_one_duplicate(model: Model, table: Table) -> list[str]:
    name, columns = model.quote(table), model.quote(*table.written_columns())
    column, first = (
        model.random.choice(table.ordinary_columns()),
        f"ORDER BY {model.quote(*table.key)} LIMIT 1",
    )
    update = f"UPDATE {name} SET {model.quote(column)} = {model.value(column, 0.2)}"
    return [
        f"INSERT INTO {name} ({columns}) SELECT {columns} FROM {name} {first}",
        f"{model.random.choice((update, f'DELETE FROM {name}'))} {first}",
    ]


def two_phase_transaction(model: Model, table: Table) -> list[str]:
    """The binlog has the rows before their outcome. Concurrent cases share the server's transaction IDs."""
    name = f"'{model.random.getrandbits(64):x}'"
    end = model.random.choice(("COMMIT", "COMMIT", "ROLLBACK"))
    writes = [*row_changes.delete(model, table), *row_changes.update(model, table)]
    return [f"XA START {name}", *writes, *(f"XA {v} {name}" for v in ("END", "PREPARE", end))]


def remove_key(model: Model, table: Table) -> list[str]:
    table.is_keyless = True
    return [alter(model, table, "DROP PRIMARY KEY"), *duplicate_rows(model, table)]


def add_key(model: Model, table: Table) -> list[str]:
    table.is_keyless = False
    name, statements = model.quote(table), []
    for group in table.candidates:
        key = model.quote(*group)
        repeated = f"SELECT {key} FROM {name} GROUP BY {key} HAVING count(*) > 1"
        statements.append(f"DELETE FROM {name} WHERE ({key}) IN (SELECT * FROM ({repeated}) repeated)")
    return [*statements, alter(model, table, f"ADD {model.primary_key(table)}")]


def create_index(model: Model, table: Table) -> list[str]:
    first, second = (model.quote(group[0]) for group in table.candidates)
    name, parts = f"index_{model.serial()}", model.random.choice((second, f"{second} DESC, {first}"))
    later = model.random.choice(([], [], [f"DROP INDEX {name}"], [f"RENAME INDEX {name} TO {name}_b"]))
    return [alter(model, table, clause) for clause in (f"ADD INDEX {name} ({parts})", *later)]


def exchange_table_names(model: Model, table: Table) -> list[str]:
    other = model.random.choice(model.tables)
    if other is table:
        return []
    table.name, other.name = other.name, table.name
    first, second = model.quote(table), model.quote(other)
    return [f"RENAME TABLE {first} TO spare, {second} TO {first}, spare TO {second}"]


def change_online(model: Model, table: Table) -> list[str]:
    """Uses the names and cut-overs of pt-online-schema-change and gh-ost."""
    new, old = model.random.choice((("new", "old"), ("gho", "del")))
    twin = clone(model, table, f"_{table.name}_{new}")
    twin.partitions = table.partitions
    name, shadow, retired = model.quote(table), model.quote(twin), model.quote(f"_{table.name}_{old}")
    columns = model.quote(*table.written_columns())
    statements = [
        f"CREATE TABLE {shadow} LIKE {name}",
        *model.random.choice((add_nullable, create_index))(model, twin),
        f"INSERT INTO {shadow} ({columns}) SELECT {columns} FROM {name}",
    ]
    if new == "new" and model.chance(0.3):
        statements += [f"DROP TABLE {name}", f"RENAME TABLE {shadow} TO {name}"]
    else:
        statements += [f"RENAME TABLE {name} TO {retired}, {shadow} TO {name}", f"DROP TABLE {retired}"]
    twin.name = table.name
    model.tables[model.tables.index(table)] = twin
    return statements + any_write(model, twin)


ROW_CHANGES: dict[str, Change] = {
    **row_changes.CHANGES,
    "duplicate rows": duplicate_rows,
    "change one duplicate": change_one_duplicate,
    "XA transaction": two_phase_transaction,
}
SCHEMA_CHANGES: dict[str, Change] = {
    **cases.SCHEMA_CHANGES,
    "remove key": remove_key,
    "add key": add_key,
    "create index": create_index,
    "exchange table names": exchange_table_names,
    "online schema change": change_online,
    "rewrite table": lambda model, table: [alter(model, table, "FORCE")],
}
