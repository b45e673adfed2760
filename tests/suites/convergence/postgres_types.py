"""PostgreSQL's types, their edge values, and the changes between them."""

from tests.harness.engines import MYSQL, POSTGRES, SEARCH

from . import column_types as shared
from .column_types import KeyType, TypeCatalog, TypeChange, ValueType, integers, quoted, words

ONLY_POSTGRES = (MYSQL, SEARCH)
NOT_FINITE = dict.fromkeys(words("NaN Infinity -Infinity"), ONLY_POSTGRES)
FAR_DATES = dict.fromkeys(quoted("infinity", "-infinity", "0044-03-15 BC", "20000-01-01"), ONLY_POSTGRES)
TEXTS = (*shared.TEXTS, r"'back\slash \N'")
JSON_TEXTS = (*shared.JSON_TEXTS, *quoted('{"n": 0.12345678901234567890123}', r'{"q": "\"\\\n"}'))

# Hashes do not compress, so PostgreSQL stores these values out of line.
HASH = "md5(n || '-SALT')"
SERIES = "FROM generate_series(1, 400) n"
LARGE_TEXT = f"(SELECT string_agg({HASH}, '') {SERIES})"


def large_array(element: str) -> str:
    return f"ARRAY(SELECT {element} {SERIES})"


NUMBERS = (
    ValueType("boolean", words("true false")),
    ValueType("smallint", integers(16)),
    ValueType("integer", integers(32)),
    ValueType("bigint", (*integers(64), "'9007199254740993'")),
    ValueType("real", shared.FLOATS, limited=NOT_FINITE),
    ValueType("double precision", (*shared.DOUBLES, "'5e-324'"), limited=NOT_FINITE),
    ValueType("numeric(10,2)", words("19.99 0 -0.01 99999999.99 NaN")),
    ValueType("numeric(30,6)", words("19.990001 0 -999999999999999999999999.999999")),
    ValueType(
        "numeric",
        (*shared.LONG_DECIMALS, "'1.500'", "'100'"),
        limited={**NOT_FINITE, "'1e100'": (MYSQL,), "'1e-40'": (MYSQL,)},
    ),
    ValueType("money", words("19.99 0 -1234567.89 92233720368547758.07")),
    ValueType("oid", words("7 0 4294967295")),
)
STRINGS = (
    ValueType("text", TEXTS, LARGE_TEXT),
    ValueType("varchar", TEXTS, f"(SELECT string_agg({HASH}, '') FROM generate_series(1, 2200) n)"),
    ValueType("varchar(20)", TEXTS),
    ValueType("varchar(200)", (*TEXTS, f"'{'é' * 200}'")),
    ValueType("char(20)", TEXTS),
    ValueType("citext", TEXTS, LARGE_TEXT),
    ValueType("bytea", (*words(r"\x0102 \x \x00 \xff00fe00 \x5c27"),), f"decode({LARGE_TEXT}, 'hex')"),
    ValueType("json", (*JSON_TEXTS, '\'{ "b":1,  "a":2 }\''), f"json_build_object('a', {LARGE_TEXT})"),
    ValueType("jsonb", JSON_TEXTS, f"jsonb_build_object('a', {LARGE_TEXT})"),
    ValueType("xml", quoted("<a>1</a>", '<a b="é"/>', "text"), f"xmlelement(name a, {LARGE_TEXT})"),
    ValueType("uuid", shared.UUIDS),
    ValueType("mood", quoted("happy", "so, so", "it's", "")),
    ValueType("bit(1)", words("1 0")),
    ValueType("bit(12)", words("101000000001 000000000000 000000000001 111111111111")),
    ValueType("varbit", quoted("101", "", "0", "00010", "1" * 70)),
)
TIMES = (
    ValueType("date", shared.DATES, limited=FAR_DATES),
    ValueType("timestamp", shared.TIMESTAMPS, limited=FAR_DATES),
    ValueType("timestamp(3)", shared.MILLISECOND_TIMESTAMPS, limited=FAR_DATES),
    ValueType("timestamptz", (*shared.TIMESTAMPS, "'2024-06-01 01:02:03.5+05:45'"), limited=FAR_DATES),
    ValueType("time", words("12:34:56.789012 00:00:00 23:59:59.999999 24:00:00")),
    ValueType("timetz", words("12:34:56.789012+02 00:00:00+00 23:59:59-09:30")),
    ValueType(
        "interval",
        quoted("1 day", "0", "1 mon", "1 year 2 mons -3 days 04:05:06.000007", "-0.5 sec", "1000 hours"),
    ),
)
COLLECTIONS = (
    ValueType(
        "integer[]",
        words("{1,2} {} {NULL,-2147483648}"),
        # The source reports dimensions that the column does not declare, and other lower bounds.
        limited=dict.fromkeys(words("{{1,2},{3,4}} [0:1]={5,6}"), (POSTGRES, MYSQL, SEARCH)),
    ),
    ValueType(
        "bigint[]", words("{1,2} {} {9223372036854775807,NULL}"), large_array(f"hashtextextended({HASH}, 0)")
    ),
    ValueType(
        "double precision[]",
        words("{0.1,2} {} {1e300,NULL}"),
        large_array(f"hashtextextended({HASH}, 0) / 7::float8"),
        {"'{NaN,Infinity}'": ONLY_POSTGRES},
    ),
    ValueType("numeric[]", words("{19.99,1} {} {NULL,0.1234567890123456789012}")),
    ValueType("text[]", quoted("{a,b}", "{}", r'{"",NULL,"NULL","a,b","q\"\\",🙂}'), large_array(HASH)),
    ValueType("uuid[]", words("{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11} {}"), large_array(f"{HASH}::uuid")),
    ValueType("boolean[]", words("{t,f} {} {NULL}")),
    ValueType("date[]", words("{2024-02-29,1969-12-31} {} {NULL}")),
    ValueType("timestamptz[]", quoted('{"2024-02-29 12:34:56.789012+02"}', "{}")),
    ValueType("mood[]", quoted("{happy}", '{"so, so",NULL}')),
    ValueType("hstore", quoted("a=>1", "", 'a=>NULL, "b c"=>"é"'), f"hstore('a', {LARGE_TEXT})"),
)
OTHERS = (
    ValueType("inet", words("192.168.0.1 10.0.0.1/8 ::1")),
    ValueType("macaddr", words("08:00:2b:01:02:03")),
    ValueType("int4range", words("[1,5) empty (,3)")),
    ValueType("tstzrange", quoted("[2024-01-01 00:00+02,2024-02-01 00:00+00)", "empty")),
    ValueType("tsvector", quoted("a:1 fat:2A cat", ""), f"array_to_tsvector({large_array(HASH)})"),
    ValueType("point", words("(1,2) (-0.1,1e100)")),
    ValueType("positive", words("7 2147483647")),
    ValueType("pair", quoted("(1,a)", '(,"b c")')),
)

KEYS = (
    *shared.PORTABLE_KEYS,
    KeyType("text", shared.TEXT_KEYS, shared.text_key),
    KeyType("varchar(40)", shared.TEXT_KEYS, shared.text_key),
    KeyType("char(12)", quoted("a", "A", "á"), shared.text_key),
    KeyType("uuid", shared.UUIDS, shared.uuid_key),
    KeyType("bytea", words(r"\x00 \x0000 \xff \x20"), lambda number: rf"'\x01{number:06x}'"),
    KeyType("numeric", words("1.50 0.001 -1e20"), shared.number_key),
    KeyType("timestamp", shared.TIMESTAMPS, shared.timestamp_key),
    KeyType("timestamptz", shared.TIMESTAMPS, shared.timestamp_key),
)

WIDENINGS = (
    TypeChange("smallint", "integer"),
    TypeChange("integer", "bigint"),
    TypeChange("integer", "numeric(30,6)"),
    TypeChange("integer", "double precision"),
    TypeChange("bigint", "numeric"),
    TypeChange("real", "double precision"),
    TypeChange("numeric(10,2)", "numeric(30,6)"),
    TypeChange("numeric(30,6)", "numeric"),
    TypeChange("varchar(20)", "varchar(200)"),
    TypeChange("varchar(200)", "text"),
    TypeChange("char(20)", "text"),
    TypeChange("date", "timestamp"),
    TypeChange("timestamp(3)", "timestamp"),
    TypeChange("integer[]", "bigint[]"),
    TypeChange("bit(12)", "varbit"),
)
CONVERSIONS = (
    *(TypeChange(each.declaration, "text", "{}::text") for each in NUMBERS + TIMES),
    *(TypeChange(old, "text", "{}::text") for old in ("jsonb", "uuid", "mood", "text[]", "inet")),
    TypeChange("text", "text", "{} || '!'"),
    TypeChange("text", "integer", "length({})"),
    TypeChange("text", "jsonb", "to_jsonb({})"),
    TypeChange("text", "varchar(20)", "left({}, 20)"),
    TypeChange("varchar(20)", "text[]", "ARRAY[{}]"),
    TypeChange("varchar(200)", "bytea", "convert_to({}, 'UTF8')"),
    TypeChange("bytea", "text", "encode({}, 'hex')"),
    TypeChange("json", "jsonb", "{}::jsonb"),
    TypeChange("boolean", "integer", "{}::integer"),
    TypeChange("smallint", "boolean", "{} <> 0"),
    TypeChange("integer", "integer", "{} / 2"),
    TypeChange("integer", "numeric(10,2)", "{} / 100.0"),
    TypeChange("integer", "timestamptz", "to_timestamp({})"),
    TypeChange("bigint", "smallint", "{} % 1000"),
    TypeChange("numeric(30,6)", "numeric(10,2)", "{} % 1000"),
    TypeChange("timestamp", "date"),
    TypeChange("timestamp", "timestamptz", "{} AT TIME ZONE 'Asia/Tokyo'"),
)

CATALOG = TypeCatalog(
    NUMBERS + STRINGS + TIMES + COLLECTIONS + OTHERS,
    KEYS,
    WIDENINGS,
    CONVERSIONS,
    volatile_defaults=(
        ("double precision", "random()"),
        ("timestamptz", "clock_timestamp()"),
        ("timestamp", "now()"),
        ("uuid", "gen_random_uuid()"),
        ("text", "md5(random()::text)"),
    ),
    preamble=(
        "CREATE EXTENSION citext",
        "CREATE EXTENSION hstore",
        "CREATE TYPE mood AS ENUM ('happy', 'so, so', 'it''s', '')",
        "CREATE TYPE pair AS (number integer, label text)",
        "CREATE DOMAIN positive AS integer CHECK (VALUE > 0)",
    ),
)
