"""Reduces a value to what it means, so that equal values from different engines compare equal.

Nothing is rounded. A value that is not a valid form of its kind equals only an identical value.
"""

import base64
import json
import re
import struct
from collections.abc import Callable, Hashable
from decimal import Decimal
from typing import Any

from .tables import ColumnInfo, DocumentValue, Kind

DAY = 86_400_000_000
CLOCK = r"(\d+):(\d\d)(?::(\d\d(?:\.\d+)?))?"
INSTANT = re.compile(rf"([+-]?\d{{4,}})-(\d\d)-(\d\d)(?:[ T]{CLOCK})?(?:Z|([+-])(\d\d)(?::?(\d\d))?)?( BC)?")
INTERVAL = re.compile(rf"(?:(\S+) years? ?)?(?:(\S+) mons? ?)?(?:(\S+) days? ?)?(?:([+-]?){CLOCK})?")
ARRAY_TOKEN = re.compile(r'[{}]|"(?:[^"\\]|\\.)*"|[^{},]+', re.DOTALL)
HSTORE_PAIR = re.compile(r'("(?:[^"\\]|\\.)*")=>("(?:[^"\\]|\\.)*"|NULL)', re.DOTALL)


def meaning(column: ColumnInfo, value: object) -> Hashable:
    is_document = isinstance(value, DocumentValue)
    plain = value.value if isinstance(value, DocumentValue) else value
    if plain is None:
        return None
    try:
        if column.is_array:
            return array(column.kind, plain)
        if column.kind is Kind.JSON and is_document and not isinstance(plain, str):
            return json_tree(plain)
        return INTERPRETERS[column.kind](plain)
    except ValueError, TypeError, ArithmeticError, LookupError:
        return "invalid", repr(plain)


def parse_json(text: str | bytes) -> Any:  # noqa: ANN401
    return json.loads(text, parse_float=Decimal, parse_int=Decimal)


def text(value: object) -> str:
    if isinstance(value, bytes):
        return value.decode()
    if not isinstance(value, str):
        raise TypeError(value)
    return value


def number(value: object) -> Decimal | str:
    """Also reads booleans and money. NaN is returned as text, because it does not equal itself."""
    if isinstance(value, bool | Decimal):
        return Decimal(value)
    digits = {"t": "1", "true": "1", "f": "0", "false": "0"}.get(text(value), text(value))
    parsed = Decimal(digits.replace("$", "").replace(",", ""))
    return "NaN" if parsed.is_nan() else parsed


def float64(value: object) -> float | str:
    parsed = number(value)
    return parsed if isinstance(parsed, str) else float(parsed)


def float32(value: object) -> Hashable:
    parsed = float64(value)
    return parsed if isinstance(parsed, str) else float(struct.unpack("f", struct.pack("f", parsed))[0])


def binary(value: object) -> bytes:
    if isinstance(value, bytes):
        return value
    encoded = text(value)
    return (
        bytes.fromhex(encoded[2:]) if encoded.startswith("\\x") else base64.b64decode(encoded, validate=True)
    )


def bits(value: object) -> int:
    """Reads a fixed number of bits: digits, a boolean, a number, or Debezium's little-endian bytes."""
    # A blob that has not returned to its type holds the number in decimal digits.
    if isinstance(value, bool | Decimal) or (isinstance(value, bytes) and value.isdigit()):
        return int(value)
    if isinstance(value, str) and re.fullmatch("[01]+", value):
        return int(value, 2)
    return int(value == "t") if value in ("t", "f") else int.from_bytes(binary(value), "little")


def json_tree(value: object) -> Hashable:
    if isinstance(value, dict):
        return "object", frozenset((key, json_tree(each)) for key, each in value.items())
    if isinstance(value, list):
        return "array", tuple(map(json_tree, value))
    # The type's name keeps `true` apart from 1, and JSON's null apart from NULL.
    return type(value).__name__, value


def unquote(token: str) -> str | None:
    if token.startswith('"'):
        return re.sub(r"\\(.)", r"\1", token[1:-1], flags=re.DOTALL)
    return None if token == "NULL" else token


def hstore(value: object) -> Hashable:
    if isinstance(value, dict):
        return json_tree(value)
    if text(value).startswith("{"):
        return json_tree(parse_json(text(value)))
    pairs = HSTORE_PAIR.findall(text(value))
    if ", ".join("=>".join(pair) for pair in pairs) != value:
        raise ValueError(value)
    return json_tree({unquote(key): unquote(each) for key, each in pairs})


def microseconds(hours: str | None, minutes: str | None, seconds: str | None) -> Decimal:
    return (int(hours or 0) * 3600 + int(minutes or 0) * 60 + Decimal(seconds or 0)) * 1_000_000


def instant(value: object) -> Hashable:
    """Reads a date or timestamp of any year. A value without a zone is in UTC."""
    if text(value).lower() in ("infinity", "-infinity"):
        return text(value).lower()
    match = INSTANT.fullmatch(text(value))
    if not match:
        raise ValueError(value)
    year, month, day = int(match[1]), int(match[2]), int(match[3])
    # MySQL's zero and partial dates are not days of the calendar.
    if not (month and day):
        return year, month, day, microseconds(match[4], match[5], match[6])
    if match[10]:
        year = 1 - year
    # Years start in March here, so that the leap day is the last one.
    year, month = (year, month - 3) if month > 2 else (year - 1, month + 9)
    days = year * 365 + year // 4 - year // 100 + year // 400 + (153 * month + 2) // 5 + day
    offset = microseconds(match[8], match[9], None) * (-1 if match[7] == "-" else 1)
    return days * DAY + microseconds(match[4], match[5], match[6]) - offset


def interval(value: object) -> tuple[int, int, Decimal]:
    match = INTERVAL.fullmatch(text(value))
    if not match or not value:
        raise ValueError(value)
    clock = microseconds(match[5], match[6], match[7]) * (-1 if match[4] == "-" else 1)
    return int(match[1] or 0) * 12 + int(match[2] or 0), int(match[3] or 0), clock


def time(value: object) -> Hashable:
    months, days, clock = interval(value)
    return months, days * DAY + clock


def geometry(value: object) -> Hashable:
    """Reads MySQL's own format, which is the SRID and the WKB, or an object with these two."""
    if isinstance(value, str) and value.startswith("{"):
        value = parse_json(value)
    if isinstance(value, dict):
        return int(value.get("srid") or 0), binary(value["wkb"])
    return int.from_bytes(binary(value)[:4], "little"), binary(value)[4:]


def parse_array(literal: str) -> object:
    stack: list[list[object]] = [[]]
    for token in ARRAY_TOKEN.findall(literal):
        if token == "{":
            stack.append([])
        elif token == "}":
            finished = stack.pop()
            stack[-1].append(finished)
        else:
            stack[-1].append(unquote(token))
    (outermost,) = stack[0]
    return outermost


def array(kind: Kind, value: object) -> Hashable:
    """Reads PostgreSQL's literal or a JSON array. Dimensions and lower bounds are part of the meaning."""

    def elements(each: object) -> Hashable:
        return tuple(map(elements, each)) if isinstance(each, list) else meaning(ColumnInfo(kind), each)

    if isinstance(value, list):
        return "", elements(value)
    if explicit_bounds := re.fullmatch(r"((?:\[-?\d+:-?\d+\])+)=(.*)", text(value), re.DOTALL):
        return explicit_bounds[1], elements(parse_array(explicit_bounds[2]))
    parsed = parse_array(text(value)) if text(value).startswith("{") else parse_json(text(value))
    if not isinstance(parsed, list):
        raise TypeError(value)
    return "", elements(parsed)


INTERPRETERS: dict[Kind, Callable[[object], Hashable]] = {
    Kind.NUMBER: number,
    Kind.FLOAT32: float32,
    Kind.FLOAT64: float64,
    Kind.TEXT: text,
    Kind.PADDED_TEXT: lambda value: text(value).rstrip(" "),
    Kind.BYTES: binary,
    Kind.BITS: bits,
    Kind.JSON: lambda value: json_tree(parse_json(text(value))),
    Kind.HSTORE: hstore,
    Kind.INSTANT: instant,
    Kind.TIME: time,
    Kind.INTERVAL: interval,
    Kind.GEOMETRY: geometry,
}
