"""Copies TPC-H to ClickHouse, refreshes it, and compares the answers of its 22 queries with PostgreSQL's."""

import json
import math
import time
from decimal import Decimal
from typing import Any

from tests.harness.checks import eventually_equal, expect, run_program
from tests.harness.clickhouse_client import ClickHouseClient
from tests.harness.ordered.status import ReloadWatch, read_status
from tests.harness.servers import SERVICES

from .copies import Copy, say

SCALE = "0.1"
DECIMAL = "DECIMAL(15,2)"
KEYS = {
    "region": "r_regionkey",
    "nation": "n_nationkey",
    "supplier": "s_suppkey",
    "customer": "c_custkey",
    "part": "p_partkey",
    "partsupp": "ps_partkey, ps_suppkey",
    "orders": "o_orderkey",
    "lineitem": "l_orderkey, l_linenumber",
}
LAYOUTS = "lineitem: ORDER BY l_shipdate; orders: ORDER BY o_orderdate"
# As in TPC-H's refresh functions, each refresh adds and deletes a thousandth of the orders, with their items.
REFRESHES = 2
HOLD_BACK = """CREATE TABLE held.{table} AS SELECT * FROM {table} WHERE {key} % 1000 < {count};
    DELETE FROM {table} WHERE {key} % 1000 < {count}"""
REFRESH = """INSERT INTO {table} SELECT * FROM held.{table} WHERE {key} % 1000 = {number};
    DELETE FROM {table} WHERE {key} % 1000 = 512 + {number};"""
ORDER_KEYS = {"orders": "o_orderkey", "lineitem": "l_orderkey"}
# Standard SQL gives NULL for a missing row of an outer join, and for an aggregate of no rows.
SETTINGS = "SETTINGS join_use_nulls = 1, aggregate_functions_null_for_empty = 1"
# ClickHouse truncates a quotient to the dividend's scale, and averages as floats.
RELATIVE_TOLERANCE = 1e-12
QUOTIENT_TOLERANCE = 1e-4
RUNS = 3


def create_source(copy: Copy, decimal: str) -> list[str]:
    """Returns the queries."""
    run_program(SERVICES, "tpch-tool", SCALE, str(copy.folder))
    schema = (copy.folder / "schema.sql").read_text()
    expect("whether the schema has decimals", DECIMAL in schema, True)
    copy.source.execute(schema.replace(DECIMAL, decimal))
    for table, key in KEYS.items():
        file = copy.folder / f"{table}.csv"
        run_program("psql", "-Xq", "-c", f"\\copy {table} FROM '{file}' CSV", copy.source_url)
        file.unlink()
        copy.source.execute(f"ALTER TABLE {table} ADD PRIMARY KEY ({key})")
    copy.source.execute("CREATE SCHEMA held")
    for table, key in ORDER_KEYS.items():
        copy.source.execute(HOLD_BACK.format(table=table, key=key, count=REFRESHES))
    copy.source.execute("CREATE INDEX ON lineitem (l_partkey); CREATE INDEX ON orders (o_custkey); ANALYZE")
    return [query.strip().rstrip(";") for query in json.loads((copy.folder / "queries.json").read_text())]


def refresh(copy: Copy) -> None:
    reloads = ReloadWatch(copy.pipeline)
    for number in range(REFRESHES):
        statements = (
            REFRESH.format(table=table, key=key, number=number) for table, key in ORDER_KEYS.items()
        )
        copy.source.execute("".join(statements))
    # TPC-H has no updates, but they move rows within a layout.
    copy.source.execute("UPDATE lineitem SET l_shipdate = l_shipdate + 40 WHERE l_orderkey % 1000 = 7")
    started = time.time()
    eventually_equal(
        "whether the copy is current", lambda: read_status(copy.pipeline).has_reached(started), True
    )
    expect("the reloads", reloads.take(), [])


def is_same(expected: object, found: object) -> bool:
    if expected is None or found is None:
        return expected is found
    if isinstance(expected, Decimal):
        return math.isclose(
            expected, float(str(found)), rel_tol=RELATIVE_TOLERANCE, abs_tol=QUOTIENT_TOLERANCE
        )
    return str(expected) == str(found)


def has_same_answer(expected: list[tuple[Any, ...]], found: list[tuple[Any, ...]]) -> bool:
    rows = zip(expected, found, strict=False)
    return len(expected) == len(found) and all(all(map(is_same, *pair, strict=True)) for pair in rows)


def best_seconds(client: ClickHouseClient, query: str) -> float:
    results = (json.loads(client.execute(f"{query} {SETTINGS}")) for _ in range(RUNS))
    return min(float(result["statistics"]["elapsed"]) for result in results)


def compare_times(copy: Copy, views: ClickHouseClient, queries: list[str]) -> None:
    """Merges the copy's parts, and times it beside `MergeTree` tables with the same rows and sorting keys."""
    name = f"{copy.target_database}_plain"
    views.execute(f"CREATE DATABASE {name}")
    copy.cleanup.callback(views.drop_database, name)
    plain = ClickHouseClient(copy.target_url + "_plain")
    storages = views.query(
        "SELECT database, name, sorting_key FROM system.tables "
        f"WHERE startsWith(database, '{copy.target_database}_towpath_') AND NOT startsWith(name, '_')"
    )
    for database, table, key in storages:
        views.execute(f"OPTIMIZE TABLE `{database}`.{table} FINAL")
        views.execute(
            f"CREATE TABLE {name}.{table} ENGINE MergeTree ORDER BY ({key}) AS SELECT * FROM {table}"
        )
        views.execute(f"OPTIMIZE TABLE {name}.{table} FINAL")

    times = [(best_seconds(views, query), best_seconds(plain, query)) for query in queries]
    viewed, direct = map(sum, zip(*times, strict=True))
    say(f"the queries take {viewed:.2f} s through the views, and {direct:.2f} s in plain tables")


def run(copy: Copy, decimal: str = DECIMAL) -> None:
    queries = create_source(copy, decimal)
    copy.settings += (f"--sink-config=clickhouse.layouts={LAYOUTS}",)
    copy.start()
    refresh(copy)

    views = ClickHouseClient(copy.target_url)
    different = [
        number
        for number, query in enumerate(queries, 1)
        if not has_same_answer(copy.source.query(query), views.query(f"{query} {SETTINGS}"))
    ]
    expect("the queries with other answers", different, [])
    copy.contents = f"the answers of {len(queries)} queries"
    compare_times(copy, views, queries)


def run_unconstrained(copy: Copy) -> None:
    run(copy, "numeric")
