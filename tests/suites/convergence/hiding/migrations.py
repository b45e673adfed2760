"""The migrations that move secret data to other names. One that does not apply to a table returns nothing.

They stay within what the manual says Towpath recognizes: a backup keeps the name of a hidden column, and the
backup of an excluded table is named after it.
"""

from collections.abc import Callable
from dataclasses import replace

from tests.harness.engines import POSTGRES

from .model import EXCLUDE, HASH, STARS, TEXT, TRUNCATE, Column, Model, Table

Migration = Callable[[Model, Table], list[str]]
AFFIXES = ("backup", "bak", "old", "copy", "2027")


def declaration(column: Column) -> str:
    generated = f" GENERATED ALWAYS AS (upper({column.input})) STORED" if column.input else ""
    return f"{column.name} {TEXT}{generated}"


def create_sql(table: Table) -> str:
    own = [Column(name) for name in (table.note, table.state) if name]
    columns = ", ".join(map(declaration, [*own, *table.columns]))
    return f"CREATE TABLE {table.name} (id integer PRIMARY KEY, {columns})"


def create(model: Model, rule_count: int, is_filtered: bool, is_secret: bool) -> list[str]:
    rules = model.random.choices((EXCLUDE, STARS, HASH, TRUNCATE), k=rule_count)
    columns = [Column(model.new_name("c"), rule) for rule in (*rules, None)]
    if model.chance(0.3):
        columns.append(Column(model.new_name("g"), input=columns[0].name))
    state = model.new_name("state") if is_filtered else None
    table = Table(model.new_name("t"), model.new_name("note"), tuple(columns), state, is_secret)
    model.tables.append(table)
    return [create_sql(table), model.insert(table)]


def rename_sql(model: Model, *pairs: tuple[str, str]) -> str:
    """Renames the tables in one statement or transaction."""
    if model.source == POSTGRES:
        return "; ".join(f"ALTER TABLE {old} RENAME TO {new}" for old, new in pairs)
    return "RENAME TABLE " + ", ".join(f"{old} TO {new}" for old, new in pairs)


def like_sql(model: Model, name: str, table: Table) -> str:
    like = f"(LIKE {table.name} INCLUDING ALL)" if model.source == POSTGRES else f"LIKE {table.name}"
    return f"CREATE TABLE {name} {like}"


def fill_sql(new: Table, old: Table) -> str:
    """The tables' common columns are in the same order."""
    sources = old.names(has_generated=False)
    targets = new.names(has_generated=False)[: len(sources)]
    return f"INSERT INTO {new.name} ({', '.join(targets)}) SELECT {', '.join(sources)} FROM {old.name}"


def renamable_columns(model: Model, table: Table) -> list[Column]:
    """MySQL cannot rename the input of a generated column."""
    inputs = set() if model.source == POSTGRES else {each.input for each in table.columns}
    return [each for each in table.columns if each.rule and each.name not in inputs and not table.is_secret]


def rename_column(model: Model, table: Table) -> list[str]:
    if not (columns := renamable_columns(model, table)):
        return []
    old = model.random.choice(columns)
    new = replace(old, name=model.new_name("c"))
    model.redefine(table, table.with_column(old, new))
    return [f"ALTER TABLE {table.name} RENAME COLUMN {old.name} TO {new.name}"]


def rename_table(model: Model, table: Table) -> list[str]:
    name = model.new_name("t")
    model.redefine(table, replace(table, name=name))
    return [rename_sql(model, (table.name, name))]


def backup_name(model: Model, table: Table) -> str:
    if table.is_secret or model.chance(0.5):
        return model.new_name(f"{table.name}_{model.random.choice(AFFIXES)}")
    return model.new_name("saved")


def create_table_as(model: Model, table: Table) -> list[str]:
    """The backup has some of the columns, and its copy of a generated column is an ordinary one."""
    first, *others = table.columns
    kept = [first, *(each for each in others if model.chance(0.7))]
    columns = (Column(each.name, EXCLUDE if table.is_derived(each) else each.rule) for each in kept)
    backup = replace(table, name=backup_name(model, table), columns=tuple(columns))
    model.tables.append(backup)
    return [
        f"CREATE TABLE {backup.name} AS SELECT {', '.join(backup.names())} FROM {table.name}",
        f"ALTER TABLE {backup.name} ADD PRIMARY KEY (id)",
    ]


def create_table_like(model: Model, table: Table) -> list[str]:
    backup = replace(table, name=backup_name(model, table))
    model.tables.append(backup)
    return [like_sql(model, backup.name, table), fill_sql(backup, table)]


def move_rows(model: Model, table: Table) -> list[str]:
    statements = create_table_like(model, table)
    model.tables.remove(table)
    return [*statements, f"DROP TABLE {table.name}"]


def alter_shadow(model: Model, table: Table, name: str) -> tuple[Table, str]:
    shadow = replace(table, name=name)
    if (columns := renamable_columns(model, table)) and model.chance(0.5):
        old = model.random.choice(columns)
        new = replace(old, name=model.new_name("c"))
        return shadow.with_column(old, new), f"ALTER TABLE {name} RENAME COLUMN {old.name} TO {new.name}"
    added = Column(model.new_name("c"))
    return replace(shadow, columns=(*table.columns, added)), f"ALTER TABLE {name} ADD {declaration(added)}"


def swap(model: Model, table: Table, shadow: Table, old: str) -> list[str]:
    model.redefine(table, replace(shadow, name=table.name))
    return [rename_sql(model, (table.name, old), (shadow.name, table.name)), f"DROP TABLE {old}"]


def replace_by_hand(model: Model, table: Table) -> list[str]:
    shadow, change = alter_shadow(model, table, model.new_name(f"{table.name}_new"))
    statements = [like_sql(model, shadow.name, table), change, fill_sql(shadow, table)]
    return statements + swap(model, table, shadow, model.new_name(f"{table.name}_old"))


def gh_ost(model: Model, table: Table) -> list[str]:
    if model.source == POSTGRES:
        return []
    changelog, old = f"_{table.name}_ghc", f"_{table.name}_del"
    shadow, change = alter_shadow(model, table, f"_{table.name}_gho")
    return [
        f"CREATE TABLE {changelog} (id bigint PRIMARY KEY, hint {TEXT}, value {TEXT})",
        *(like_sql(model, shadow.name, table), change),
        f"INSERT INTO {changelog} VALUES (2, 'state', 'GhostTableMigrated')",
        fill_sql(shadow, table),
        # The sentry table blocks the rename until the last changes are applied.
        *(f"CREATE TABLE {old} (id integer PRIMARY KEY)", f"DROP TABLE {old}"),
        *swap(model, table, shadow, old),
        f"DROP TABLE {changelog}",
    ]


def pt_online_schema_change(model: Model, table: Table) -> list[str]:
    if model.source == POSTGRES:
        return []
    shadow, change = alter_shadow(model, table, f"_{table.name}_new")
    sources = table.names(has_generated=False)
    targets = ", ".join(shadow.names(has_generated=False)[: len(sources)])
    values = ", ".join(f"NEW.{name}" for name in sources)
    return [
        *(create_sql(replace(table, name=shadow.name)), change, fill_sql(shadow, table)),
        (
            f"CREATE TRIGGER {model.new_name('pt_osc_ins')} AFTER INSERT ON {table.name} FOR EACH ROW"
            f" REPLACE INTO {shadow.name} ({targets}) VALUES ({values})"
        ),
        model.insert(table),
        *swap(model, table, shadow, f"_{table.name}_old"),
    ]


def add_generated_column(model: Model, table: Table) -> list[str]:
    if not (inputs := [each for each in table.columns if each.rule]):
        return []
    added = Column(model.new_name("g"), input=model.random.choice(inputs).name)
    model.redefine(table, replace(table, columns=(*table.columns, added)))
    return [f"ALTER TABLE {table.name} ADD {declaration(added)}"]


def drop_expression(model: Model, table: Table) -> list[str]:
    if not (derived := [each for each in table.columns if table.is_derived(each)]):
        return []
    old = model.random.choice(derived)
    model.redefine(table, table.with_column(old, Column(old.name, EXCLUDE)))
    change = f"ALTER {old.name} DROP EXPRESSION" if model.source == POSTGRES else f"MODIFY {old.name} {TEXT}"
    return [f"ALTER TABLE {table.name} {change}"]


BACKUPS: dict[str, Migration] = {
    "CREATE TABLE AS": create_table_as,
    "back up with CREATE TABLE LIKE": create_table_like,
}
MIGRATIONS: dict[str, Migration] = BACKUPS | {
    "rename a hidden column": rename_column,
    "rename a table": rename_table,
    "move the rows to a new table": move_rows,
    "replace a table by hand": replace_by_hand,
    "gh-ost": gh_ost,
    "pt-online-schema-change": pt_online_schema_change,
    "add a generated column": add_generated_column,
    "drop a generated column's expression": drop_expression,
}
