"""A table's contents as a reader returns them, whatever the engine."""

from dataclasses import dataclass, field
from enum import Enum, auto


class Kind(Enum):
    """What the values of a source column mean. It decides how the copy's values are interpreted."""

    NUMBER = auto()
    FLOAT32 = auto()
    FLOAT64 = auto()
    TEXT = auto()
    PADDED_TEXT = auto()
    BYTES = auto()
    BITS = auto()
    JSON = auto()
    HSTORE = auto()
    INSTANT = auto()
    TIME = auto()
    INTERVAL = auto()
    GEOMETRY = auto()


@dataclass(frozen=True)
class ColumnInfo:
    kind: Kind
    is_array: bool = False
    # None for a user-defined type, which the target need not have.
    declaration: str | None = None


# A database value is None, bytes or the server's text. A document's value is a `DocumentValue`.
Row = dict[str, object]


@dataclass(frozen=True)
class DocumentValue:
    """A parsed JSON value, with numbers as Decimal."""

    value: object


@dataclass
class Contents:
    rows: list[Row]
    # None for an index, whose documents may omit any field.
    columns: dict[str, ColumnInfo] | None = None
    key: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class TableName:
    schema: str
    name: str


class ReadError(Exception):
    """A table or index could not be read, for example because it was being altered."""


class StatementError(Exception):
    """The server rejected a statement, and any open transaction was rolled back."""

    def __init__(self, message: str, is_lock_conflict: bool) -> None:
        super().__init__(message)
        self.is_lock_conflict = is_lock_conflict
