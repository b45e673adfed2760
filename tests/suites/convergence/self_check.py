"""Proves that the comparison notices small differences."""

from decimal import Decimal

from tests.harness import marker
from tests.harness.comparison import Client, SqlClient, compare_tables, is_equal, read_all
from tests.harness.json_http import request
from tests.harness.search_client import SearchClient
from tests.harness.tables import ColumnInfo, DocumentValue, Kind, TableName

# A source value, a form of it that a copy may hold, and values that are nearly the same.
NEAR_MISSES: list[tuple[ColumnInfo, object, object, list[object]]] = [
    (ColumnInfo(Kind.NUMBER), "19.99", "19.990", ["20", "19.990000000000000000000000000000001", None]),
    (
        ColumnInfo(Kind.NUMBER),
        "9007199254740993",
        DocumentValue(Decimal(2**53 + 1)),
        ["9.007199254740992e15"],
    ),
    (ColumnInfo(Kind.FLOAT32), "0.10000000149011612", "0.1", ["0.10000001", "NaN"]),
    (ColumnInfo(Kind.FLOAT64), "NaN", DocumentValue("NaN"), [None, "0", "Infinity"]),
    (ColumnInfo(Kind.TEXT), "a ", DocumentValue("a "), ["a", "A ", None]),
    (ColumnInfo(Kind.TEXT), None, DocumentValue(None), ["", "NULL"]),
    (ColumnInfo(Kind.BYTES), b"\1\0", DocumentValue("AQA="), [b"\1", b"\0\1"]),
    (ColumnInfo(Kind.BITS), "000100000010", b"\2\1", [b"\1\2", "010000001000"]),
    (ColumnInfo(Kind.JSON), '{"a": 1, "b": []}', '{"b":[],"a":1.0}', ['{"a": true, "b": []}', '{"a": 1}']),
    (ColumnInfo(Kind.JSON), "null", DocumentValue(None), [None, '"null"']),
    (
        ColumnInfo(Kind.INSTANT),
        "2024-05-06",
        "2024-05-06T02:00:00+02:00",
        ["19849", "2024-05-06 00:00:00.000001"],
    ),
    (ColumnInfo(Kind.INSTANT), "0044-03-15 BC", "-0043-03-15T00:00:00Z", ["0044-03-15", "-infinity"]),
    (ColumnInfo(Kind.INSTANT), "0000-00-00", "0000-00-00T00:00:00", [None, "1970-01-01", "2024-00-00"]),
    (ColumnInfo(Kind.TIME), "-25:00:00", "-1 days -01:00:00", ["25:00:00", "-01:00:00"]),
    (ColumnInfo(Kind.INTERVAL), "1 year", "12 mons", ["365 days", "8766:00:00"]),
    (ColumnInfo(Kind.HSTORE), '"a"=>NULL', '{"a": null}', ['"a"=>"NULL"', "{}"]),
    (ColumnInfo(Kind.NUMBER, is_array=True), "{{1},{2}}", "[[1], [2]]", ["{1,2}", "[0:1][1:1]={{1},{2}}"]),
    (ColumnInfo(Kind.TEXT, is_array=True), '{"NULL",NULL}', '["NULL", null]', ["{NULL,NULL}", "{}"]),
]


def check_near_misses() -> None:
    for column, original, same, others in NEAR_MISSES:
        if not is_equal(column, original, same):
            raise AssertionError(f"the comparison finds {original!r} different from {same!r}")
        for other in others:
            if is_equal(column, original, other):
                raise AssertionError(f"the comparison finds {original!r} equal to {other!r}")


def check_damage(source: SqlClient, target: Client, schema: str) -> None:
    """Changes the last digit of a value, removes a row and adds one, in a copy that is equal."""
    amount = "12345678901234567890.0123456788"
    if isinstance(target, SearchClient):
        index = target.index_url(TableName(schema, marker.NAME))
        hits = request("GET", f"{index}/_search")["hits"]["hits"]
        ids = {int(hit["_source"]["id"]): hit["_id"] for hit in hits}
        request("DELETE", f"{index}/_doc/{ids[1]}")
        request("PUT", f"{index}/_doc/changed", {"id": 1, "amount": amount})
        request("DELETE", f"{index}/_doc/{ids[2]}")
        request("PUT", f"{index}/_doc/added", {"id": 4})
    else:
        assert isinstance(target, SqlClient)
        table = next(f"{each.schema}.{each.name}" for each in target.tables() if each.name == marker.NAME)
        target.execute(f"UPDATE {table} SET amount = {amount} WHERE id = 1")
        target.execute(f"DELETE FROM {table} WHERE id = 2")
        target.execute(f"INSERT INTO {table} (id) VALUES (4)")
    found = sorted(difference.description for difference in compare_tables(read_all(source), target))
    expected = ("row id='1': \"amount\"", "row id='2' is missing", "is only in the copy")
    if len(found) != len(expected) or not all(any(part in each for each in found) for part in expected):
        raise AssertionError(
            f"the comparison must find three differences in a damaged copy, but found {found}"
        )
