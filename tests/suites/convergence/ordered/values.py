"""The documented cast rules of ordered copies: what a source's value must mean in a target."""

import re
from collections.abc import Callable, Container
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

from tests.harness.engines import CLICKHOUSE, MYSQL, POSTGRES, SEARCH
from tests.harness.meanings import binary, text
from tests.harness.tables import ColumnInfo, DocumentValue, Kind

BOOLEAN_RULE = "tinyint(1)=boolean"
# Without these, PostgreSQL's NaN, infinity and distant dates would park their tables in MySQL.
NULL_RULES = tuple(f"{name}=null" for name in ("float", "decimal", "date", "timestamp", "timestamptz"))
# Without these, MySQL's zero dates, NUL and invalid UTF-8 would park their tables in other engines.
REPLACE_RULES = tuple(
    f"{name}=replace" for name in ("date", "datetime", "timestamp", "text", "json", "binary")
)
# Without this, a TINYINT(1) other than 0 and 1 would park its table in a search engine.
NUMBER_RULE = "tinyint(1)=keep"
# Without this, an array whose indexes do not start at 1 would park its table in other engines.
BOUNDS_RULE = "integer[]=replace"
# The digits of an unconstrained decimal in each target.
INTEGER_DIGITS = {MYSQL: 35, CLICKHOUSE: 12}
FRACTION_DIGITS = {MYSQL: 30, CLICKHOUSE: 26}
FIRST_DATE32 = "1900-01-01"
LAST_DATE32 = "2299-12-31"

# Converts a value other than NULL.
Conversion = Callable[[object], object]


@dataclass(frozen=True)
class Rules:
    # The families of the engines.
    source: str
    target: str
    casts: Container[str] = ()

    def translate(self, column: ColumnInfo, is_flag: bool, is_key: bool) -> tuple[ColumnInfo, Conversion]:
        """Returns how to interpret the copy's values, and the conversion of the source's."""
        if is_flag and BOOLEAN_RULE in self.casts:
            return ColumnInfo(Kind.NUMBER), lambda value: str(int(value != "0"))
        is_text = f"{column.declaration}=text" in self.casts or "binary=text" in self.casts
        if column.kind is Kind.BYTES and is_text:
            return ColumnInfo(Kind.TEXT), lambda value: self._text(binary(value).decode(errors="replace"))
        if column.declaration == "box[]":
            return ColumnInfo(Kind.TEXT), text
        if column.is_array:
            return column, without_bounds if BOUNDS_RULE in self.casts else text
        # Documents keep NaN, infinity and distant dates as strings.
        if self.source == self.target or (self.source, self.target) == (POSTGRES, SEARCH):
            return column, lambda value: value
        if column.kind is Kind.BITS and self.source == MYSQL:
            return ColumnInfo(Kind.NUMBER), lambda value: str(int(text(value), 2))
        if self.target == CLICKHOUSE and column.kind in (Kind.FLOAT32, Kind.FLOAT64):
            return column, lambda value: value
        if self.target == CLICKHOUSE and column.declaration == "date":
            return column, valid_date32
        conversions: dict[Kind, Conversion] = {
            Kind.TEXT: self._text,
            Kind.PADDED_TEXT: self._text,
            Kind.JSON: self._json,
            Kind.INSTANT: valid_date,
            Kind.FLOAT32: finite,
            Kind.FLOAT64: finite,
            Kind.NUMBER: self._unbounded_decimal
            if column.declaration == "numeric" and not is_key
            else finite,
        }
        return column, conversions.get(column.kind, lambda value: value)

    def _text(self, value: object) -> str:
        return text(value).replace("\0", "\ufffd") if self.target == POSTGRES else text(value)

    def _json(self, value: object) -> str:
        return text(value).replace(r"\u0000", "\ufffd") if self.target == POSTGRES else text(value)

    def _unbounded_decimal(self, value: object) -> object:
        whole, _, fraction = f"{Decimal(text(value)):f}".lstrip("-").partition(".")
        scale = len(fraction.rstrip("0"))
        fits = len(whole) <= INTEGER_DIGITS[self.target] and scale <= FRACTION_DIGITS[self.target]
        return finite(value) if fits else None


def without_bounds(array: object) -> str:
    return re.sub(r"^\[[^=]*=", "", text(array))


def finite(value: object) -> object:
    return None if text(value).lower().lstrip("-") in ("nan", "inf", "infinity") else value


def valid_date(value: object) -> object:
    try:
        date.fromisoformat(text(value).split()[0])
    except ValueError:
        return None
    return None if text(value).endswith("BC") else value


def valid_date32(value: object) -> object:
    return valid_date(value) if FIRST_DATE32 <= text(value) <= LAST_DATE32 else None


def is_binary(column: ColumnInfo) -> bool:
    return column.kind in (Kind.BYTES, Kind.GEOMETRY) and not column.is_array


def from_clickhouse(column: ColumnInfo, value: object) -> object:
    is_text = isinstance(value, bytes) and not is_binary(column)
    return binary(value).decode(errors="surrogateescape") if is_text else value


def from_document(column: ColumnInfo, field: object) -> object:
    """A document has bytes as text if they are valid UTF-8, and otherwise in hexadecimal."""
    if is_binary(column) and isinstance(field, DocumentValue) and isinstance(field.value, str):
        return binary(field.value) if field.value.startswith("\\x") else field.value.encode()
    return field
