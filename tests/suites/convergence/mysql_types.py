"""The types of MySQL and MariaDB, their edge values, and the changes between them."""

from tests.harness.engines import MARIADB, POSTGRES

from . import column_types as shared
from .column_types import KeyType, TypeCatalog, TypeChange, ValueType, integers, quoted, words

ZERO_TIME = "'0000-00-00 00:00:00'"
TEXTS = (*shared.TEXTS, r"'back\\slash \\N'")
WITH_NUL = {r"'nul\0byte'": (POSTGRES,)}
BYTES = ("x'0102'", "x''", "x'00'", "x'ff00fe00'", "x'5c27'", "x'20'")
LARGE_TEXT = "repeat(sha2('SALT', 512), 100)"
SIZES = "enum('small','a,b','it''s','')"
MORE_SIZES = "enum('small','a,b','it''s','','large')"
REORDERED_SIZES = "enum('tiny','','it''s','a,b','small')"
LATIN1 = "varchar(20) CHARACTER SET latin1"


def unsigned(bits: int) -> tuple[str, ...]:
    return words(f"7 0 {2 ** (bits - 1)} {2**bits - 1}")


NUMBERS = (
    ValueType("boolean", words("1 0 2 -1")),
    ValueType("tinyint", integers(8)),
    ValueType("smallint", integers(16)),
    ValueType("mediumint", integers(24)),
    ValueType("integer", integers(32)),
    ValueType("bigint", (*integers(64), "'9007199254740993'")),
    ValueType("tinyint unsigned", unsigned(8)),
    ValueType("smallint unsigned", unsigned(16)),
    ValueType("mediumint unsigned", unsigned(24)),
    ValueType("integer unsigned", unsigned(32)),
    ValueType("bigint unsigned", unsigned(64)),
    ValueType("float", shared.FLOATS),
    ValueType("double", shared.DOUBLES),
    ValueType("decimal(10,2)", words("19.99 0 -0.01 99999999.99")),
    ValueType("decimal(30,6)", words("19.990001 0 -999999999999999999999999.999999")),
    ValueType("decimal(65,30)", shared.LONG_DECIMALS),
    ValueType("year", ("2024", "1901", "2155", "0")),
)
BITS = (
    ValueType("bit(1)", ("b'1'", "b'0'")),
    ValueType("bit(12)", ("b'101000000001'", "b'0'", "b'1'", "b'111111111111'")),
    ValueType("bit(64)", ("b'10'", f"b'{'1' * 64}'", f"b'1{'0' * 63}'")),
)
STRINGS = (
    ValueType("char(20)", TEXTS),
    ValueType("varchar(20)", TEXTS, limited=WITH_NUL),
    ValueType("varchar(200)", (*TEXTS, f"'{'é' * 200}'")),
    ValueType(LATIN1, quoted("plain", "", "naïve ß €")),
    ValueType("text", TEXTS, LARGE_TEXT, WITH_NUL),
    ValueType("longtext", TEXTS, "repeat(sha2('SALT', 512), 550)"),
    ValueType("binary(4)", BYTES),
    ValueType("varbinary(100)", BYTES),
    ValueType("blob", BYTES, f"unhex({LARGE_TEXT})"),
    ValueType("json", shared.JSON_TEXTS, f"json_object('a', {LARGE_TEXT})"),
    ValueType(SIZES, quoted("small", "a,b", "it's", "")),
    ValueType(MORE_SIZES, quoted("small", "large")),
    ValueType(REORDERED_SIZES, quoted("small", "tiny")),
    ValueType("set('a','b','c d')", quoted("a", "", "a,c d", "a,b,c d")),
    ValueType("point", ("point(1, 2)", "point(-0.1, 1e100)")),
)
TIMES = (
    ValueType("date", (*shared.DATES, *words("0000-00-00 2024-00-00"))),
    ValueType(
        "datetime", (*quoted("2024-02-29 12:34:56", "1000-01-01 00:00:00", "9999-12-31 23:59:59"), ZERO_TIME)
    ),
    ValueType("datetime(3)", shared.MILLISECOND_TIMESTAMPS),
    ValueType("datetime(6)", shared.TIMESTAMPS),
    ValueType(
        "timestamp(6)",
        (
            *quoted("2024-02-29 12:34:56.789012", "1970-01-01 00:00:01", "2038-01-19 03:14:07.999999"),
            ZERO_TIME,
        ),
    ),
    ValueType("time", words("12:34:56 00:00:00 838:59:59 -838:59:59")),
    ValueType("time(6)", words("12:34:56.789012 23:59:59.999999 -00:00:00.000001 100:00:00.5")),
)
MARIADB_TYPES = (
    ValueType("uuid", shared.UUIDS),
    ValueType("inet6", words("2001:db8::1 :: ::ffff:192.0.2.1")),
)

WIDENINGS = (
    TypeChange("boolean", "smallint"),
    TypeChange("tinyint", "smallint"),
    TypeChange("smallint", "integer"),
    TypeChange("mediumint", "bigint"),
    TypeChange("integer", "bigint"),
    TypeChange("integer", "decimal(30,6)"),
    TypeChange("integer", "double"),
    TypeChange("tinyint unsigned", "smallint"),
    TypeChange("integer unsigned", "bigint unsigned"),
    TypeChange("bigint unsigned", "decimal(30,6)"),
    TypeChange("float", "double"),
    TypeChange("decimal(10,2)", "decimal(30,6)"),
    TypeChange("decimal(30,6)", "decimal(65,30)"),
    TypeChange("bit(12)", "bit(64)"),
    TypeChange("char(20)", "varchar(200)"),
    TypeChange("varchar(20)", "varchar(200)"),
    TypeChange("varchar(200)", "text"),
    TypeChange(LATIN1, "varchar(20)"),
    TypeChange("text", "longtext"),
    TypeChange("varbinary(100)", "blob"),
    TypeChange(SIZES, MORE_SIZES),
    TypeChange("date", "datetime"),
    TypeChange("datetime", "datetime(6)"),
    TypeChange("datetime(3)", "datetime(6)"),
    TypeChange("time", "time(6)"),
)
CONVERSIONS = (
    *(TypeChange(each.declaration, "varchar(200)") for each in NUMBERS + TIMES),
    TypeChange("json", "longtext"),
    TypeChange(SIZES, "varchar(20)"),
    TypeChange(SIZES, REORDERED_SIZES),
    TypeChange("varchar(20)", "integer", "char_length({})"),
    TypeChange("varchar(20)", "char(20)"),
    TypeChange("varchar(20)", "varbinary(100)"),
    TypeChange("varchar(200)", "varchar(20)", "left({}, 20)"),
    TypeChange("longtext", "json", "json_quote({})"),
    TypeChange("bigint", "smallint", "{} % 1000"),
    TypeChange("decimal(10,2)", "integer"),
    TypeChange("decimal(30,6)", "decimal(10,2)", "{} % 1000"),
    TypeChange("datetime(6)", "date"),
    TypeChange("timestamp(6)", "datetime(3)"),
)


def catalog(engine: str) -> TypeCatalog:
    is_mariadb = engine == MARIADB
    exact_collation = "utf8mb4_nopad_bin" if is_mariadb else "utf8mb4_0900_bin"
    keys = (
        *shared.PORTABLE_KEYS,
        *(KeyType(f"varchar(40) COLLATE {exact_collation}", shared.TEXT_KEYS, shared.text_key),) * 2,
        # The default collation ignores case, so the rewritten key equals the old one only in the source.
        KeyType("varchar(40)", quoted("a", "é", "it's"), shared.text_key, rewrite="upper({column})"),
        KeyType("bigint unsigned", words(f"{2**64 - 1} {2**63} {2**63 - 1}"), shared.number_key),
        KeyType("varbinary(16)", ("x'00'", "x'0000'", "x'ff'", "x'20'"), lambda number: f"x'01{number:06x}'"),
        KeyType("binary(16)", (), lambda number: f"x'{number:06x}{'00' * 13}'"),
        KeyType("datetime(6)", shared.TIMESTAMPS, shared.timestamp_key),
        KeyType("timestamp(6)", (), shared.timestamp_key),
    )
    volatile = (("datetime(6)", "current_timestamp(6)"), ("timestamp(6)", "current_timestamp(6)"))
    # MySQL refuses to add a column with such a default while it writes a binary log.
    random = (("double", "rand()"), ("uuid", "uuid()"))
    return TypeCatalog(
        NUMBERS + BITS + STRINGS + TIMES + (MARIADB_TYPES if is_mariadb else ()),
        keys,
        WIDENINGS,
        CONVERSIONS,
        volatile_defaults=volatile + (random if is_mariadb else ()),
    )
