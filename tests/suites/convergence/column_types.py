"""How the generator describes an engine's types. The types themselves are in `*_types.py`."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class ValueType:
    """The type of an ordinary column. Values are SQL expressions, and the first one can be a default."""

    declaration: str
    values: tuple[str, ...]
    # A value that is stored out of line (TOAST). SALT is replaced with a random number.
    large: str | None = None
    # Values that only some targets can hold, each with the engine families that cannot.
    limited: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


@dataclass(frozen=True)
class KeyType:
    """The type of a column that can be in a key. Different numbers give different values."""

    declaration: str
    edges: tuple[str, ...]
    formula: Callable[[int], str]
    # An expression that changes any set of keys without collisions, with {column} and {amount}.
    rewrite: str | None = None

    def value(self, number: int) -> str:
        return self.edges[number] if number < len(self.edges) else self.formula(number)


@dataclass(frozen=True)
class TypeChange:
    old: str
    new: str
    # PostgreSQL's USING expression, or the value that MySQL's rows get first. {} is the column.
    using: str | None = None


@dataclass(frozen=True)
class TypeCatalog:
    values: tuple[ValueType, ...]
    keys: tuple[KeyType, ...]
    widenings: tuple[TypeChange, ...]
    conversions: tuple[TypeChange, ...]
    # Pairs of a type and a default that differs from row to row, or from call to call.
    volatile_defaults: tuple[tuple[str, str], ...]
    # Statements that create the user-defined types.
    preamble: tuple[str, ...] = ()

    def named(self, declaration: str) -> ValueType:
        return next(each for each in self.values if each.declaration == declaration)


def quoted(*texts: str) -> tuple[str, ...]:
    return tuple("'" + text.replace("'", "''") + "'" for text in texts)


def words(text: str) -> tuple[str, ...]:
    return quoted(*text.split())


# At most 20 characters each.
TEXTS = quoted(
    *("plain", "", " ", "trailing  ", "UPPER", "it's", 'say "hi"', "line\nbreak\ttab", "naïve ß", "日本語"),
    *("🙂👍🏽", "NULL", "null", "123", "2024-01-01", "true", "{a,b}", "100%_?", "$1"),
)
JSON_TEXTS = quoted(
    *('{"a": 1}', '{"a": "text"}', '{"a": {"b": [1, "two", null]}}', '{"a": [{"b": 1}, 2]}', "{}", "[]"),
    *('[1, "a", {"b": 2}]', '"text"', '"123"', "42", "1.5", "true", "null", '{"": 0, "x.y": 1, "x": 2}'),
    *('{"é": "🙂"}', '{"n": 9007199254740993}', '{"when": "2024-01-01"}', '{"when": "never"}'),
)
UUIDS = words(
    "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11 00000000-0000-0000-0000-000000000000"
    " ffffffff-ffff-ffff-ffff-ffffffffffff 123e4567-e89b-12d3-a456-426614170000"
)
DATES = words("2024-02-29 1970-01-01 1969-12-31 1582-10-10 1000-01-01 9999-12-31 0001-01-01 0069-06-15")
TIMESTAMPS = quoted(
    *("2024-02-29 12:34:56.789012", "1970-01-01 00:00:00", "1969-12-31 23:59:59.999999"),
    *("2024-03-31 02:30:00.000001", "1000-01-01 00:00:00", "9999-12-31 23:59:59.999999"),
)
MILLISECOND_TIMESTAMPS = quoted("2024-02-29 12:34:56.789", "1969-12-31 23:59:59.999", "9999-12-31 23:59:59")
DOUBLES = words("1.5 0 0.1 -0.30000000000000004 1.7976931348623157e308 2.2250738585072014e-308 1e15 1e23")
FLOATS = words("1.5 0 0.1 -1.2345678 16777216 3.4e38 1.2e-38")
LONG_DECIMALS = words(
    "19.99 0 -0.000000000000000000000000000001"
    " 12345678901234567890123456789012345.123456789012345678901234567891"
)
# Keys that differ only in case, trailing spaces or accents, and keys that contain likely separators.
TEXT_KEYS = quoted("a", "A", "a ", "á", "🙂", "🙃", "", "a|b", "a,b", "a_b", "a/b c", '"', "1", "01", "it's")


def integers(bits: int) -> tuple[str, ...]:
    return words(f"7 0 1 -1 100 {2 ** (bits - 1) - 1} {-(2 ** (bits - 1))}")


def number_key(number: int) -> str:
    return f"'{number}'"


def text_key(number: int) -> str:
    return f"'key {number}'"


def uuid_key(number: int) -> str:
    return f"'{number * 2654435761 % 2**32:08x}-0000-4000-8000-{number:012x}'"


def date_key(number: int) -> str:
    return f"'{1900 + number // 12}-{number % 12 + 1:02}-15'"


def timestamp_key(number: int) -> str:
    return f"'2024-01-01 00:00:00.{number:06}'"


COUNTER = KeyType("integer", (), number_key, rewrite="{column} + {amount}")
PORTABLE_KEYS = (
    *(COUNTER,) * 4,
    KeyType("bigint", words(f"{2**63 - 1} {2**63 - 2} {-(2**63)} 0 -1"), number_key),
    KeyType("decimal(30,10)", words("0.0000000001 -1.5 12345678901234567890.0123456789"), number_key),
    KeyType("date", words("1000-01-01 9999-12-31 1969-12-31"), date_key),
)
