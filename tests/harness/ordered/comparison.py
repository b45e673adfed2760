"""Compares the schemas and rows of two PostgreSQL databases. It needs nothing of Towpath."""

import re
from collections import Counter
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

import psycopg

from ..comparison import SqlClient

# The sink keeps its state and its staging tables in a schema of its own.
TABLES = """
    SELECT c.oid, format('%I.%I', nspname, relname) AS name, c.relkind, c.relpersistence, c.relreplident
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND NOT relispartition
        AND nspname !~ '^pg_|^information_schema$|^_towpath_'"""
COLUMN_TYPE = (
    """concat_ws(' COLLATE ', format_type(atttypid, atttypmod), nullif(attcollation, 0)::regcollation)"""
)
COLUMNS = f"""
    SELECT name, quote_ident(attname), {COLUMN_TYPE} || CASE WHEN attnotnull THEN ' NOT NULL' ELSE '' END
    FROM ({TABLES}) t JOIN pg_attribute ON attrelid = t.oid WHERE attnum > 0 AND NOT attisdropped"""
# A copy's indexes need not be unique.
INDEXES = f"""
    SELECT name, indexrelid::regclass::text,
        replace(substring(pg_get_indexdef(indexrelid) FROM ' USING (.*)'), ' NULLS NOT DISTINCT', '')
    FROM ({TABLES}) t JOIN pg_index ON indrelid = t.oid WHERE indisvalid"""
# The enums, domains, composites and ranges that the columns use, also indirectly.
TYPES = f"""
    WITH RECURSIVE used(oid) AS (
        SELECT atttypid FROM ({TABLES}) t JOIN pg_attribute ON attrelid = t.oid
        UNION
        SELECT unnest(ARRAY[typelem, typbasetype]
            || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid))
        FROM used JOIN pg_type USING (oid))
    SELECT format_type(t.oid, NULL), CASE typtype
        WHEN 'e' THEN ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid
            ORDER BY enumsortorder)::text
        WHEN 'd' THEN concat_ws(' ', format_type(typbasetype, typtypmod), typcollation::regcollation)
        WHEN 'r' THEN (SELECT format_type(rngsubtype, NULL) FROM pg_range WHERE rngtypid = t.oid)
        ELSE ARRAY(SELECT attname || ' ' || {COLUMN_TYPE} FROM pg_attribute
            WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped ORDER BY attnum)::text END
    FROM used JOIN pg_type t USING (oid) WHERE typtype IN ('c', 'd', 'e', 'r')"""
VARCHAR = r"'(?:[^']|'')*'::character varying"
VARCHAR_LIST = re.compile(rf"\((ARRAY\[{VARCHAR}(?:, {VARCHAR})*\])\)::text\[\]")
# A longer value is compared by its hash.
SHOWN_BYTES = 60
SHOWN_ROWS = 2


@dataclass
class Table:
    columns: dict[str, str] = field(default_factory=dict)
    indexes: dict[str, str] = field(default_factory=dict)
    # The values are in the order of the columns' names.
    rows: Counter[tuple[str, ...]] = field(default_factory=Counter)


@dataclass(frozen=True)
class Database:
    tables: dict[str, Table]
    types: dict[str, str]

    def __str__(self) -> str:
        tables = self.tables.values()
        return (
            f"{len(tables)} tables, {sum(len(each.columns) for each in tables)} columns,"
            f" {sum(len(each.indexes) for each in tables)} indexes"
            f" and {sum(each.rows.total() for each in tables)} rows"
        )


def as_reparsed(definition: str) -> str:
    """PostgreSQL prints `IN` with a cast of the list, and parses that as casts of the elements."""
    return VARCHAR_LIST.sub(lambda found: re.sub(VARCHAR, r"(\g<0>)::text", found[1]), definition)


def read_database(client: SqlClient) -> Database:
    client.execute(
        "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL search_path = pg_catalog; SET LOCAL jit = off"
    )
    try:
        kinds = dict(client.query(f"SELECT name, relkind FROM ({TABLES}) t"))
        tables = {name: Table() for name in kinds}
        for name, column, declaration in client.query(COLUMNS):
            tables[name].columns[column] = declaration
        for name, index, definition in client.query(INDEXES):
            tables[name].indexes[index] = as_reparsed(definition or "dropped since the snapshot")
        for name, table in tables.items():
            # Unlike a cast, a row's text keeps the padding of `char`.
            texts = (f"ROW({column})::text" for column in sorted(table.columns))
            values = (
                f"CASE WHEN octet_length({t}) > {SHOWN_BYTES} THEN md5({t}) ELSE {t} END" for t in texts
            )
            table.rows.update(
                client.query(f"SELECT {', '.join(values)} FROM {'ONLY ' * (kinds[name] == 'r')}{name}")
            )
        return Database(tables, dict(client.query(TYPES)))
    finally:
        client.execute("ROLLBACK")


def compare(source: Database, target: SqlClient, released: AbstractSet[str] = frozenset()) -> list[str]:
    """The `released` tables may remain in the copy, although the source no longer has them."""
    try:
        copy = read_database(target)
    except psycopg.Error as error:
        return [f"cannot read the copy: {error}"]
    unquoted = {name.replace('"', "") for name in released}
    for name in copy.tables.keys() - source.tables.keys():
        if name.replace('"', "") in unquoted:
            del copy.tables[name]
    found = compare_definitions("table", *(dict.fromkeys(each.tables, "present") for each in (source, copy)))
    found += compare_definitions("type", copy.types | source.types, copy.types)
    for name in sorted(source.tables.keys() & copy.tables.keys()):
        found += [f"table {name}: {each}" for each in compare_table(source.tables[name], copy.tables[name])]
    return found


def compare_definitions(kind: str, source: dict[str, str], copy: dict[str, str]) -> list[str]:
    return [
        f"{kind} {name} is {source.get(name, 'absent')}, but {copy.get(name, 'absent')} in the copy"
        for name in sorted(source | copy)
        if source.get(name) != copy.get(name)
    ]


def compare_table(source: Table, copy: Table) -> list[str]:
    found = compare_definitions("column", source.columns, copy.columns)
    found += compare_definitions("index", source.indexes, copy.indexes)
    if source.columns.keys() == copy.columns.keys():
        for what, rows in (("missing", source.rows - copy.rows), ("extra", copy.rows - source.rows)):
            if examples := [
                dict(zip(sorted(source.columns), row, strict=True)) for row in sorted(rows)[:SHOWN_ROWS]
            ]:
                found.append(f"{rows.total()} {what} rows, such as {examples}")
    return found
