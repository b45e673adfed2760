"""Extends the generator's model with what only an ordered copy supports."""

from dataclasses import replace
from random import Random

from tests.harness.engines import POSTGRES

from .. import postgres_types
from ..column_types import TEXT_KEYS, KeyType, TypeChange, ValueType, quoted, text_key, words
from ..model import Model, Table
from ..postgres_types import LARGE_TEXT, TEXTS

SCHEMAS = ("public", "archive")
# Statements name no schema, so they still find a table that has moved.
SEARCH_PATH = f"SET search_path = {', '.join(SCHEMAS)}"
BASE = postgres_types.CATALOG
EXTENSIONS = [each for each in BASE.preamble if each.startswith("CREATE EXTENSION")]
C_TEXT, ICU_TEXT = 'text COLLATE "C"', 'text COLLATE "de-x-icu"'
CATALOG = replace(
    BASE,
    values=(
        *(replace(each, values=(*each.values, *each.limited), limited={}) for each in BASE.values),
        *(BASE.named("mood"),) * 4,
        ValueType(C_TEXT, TEXTS, LARGE_TEXT),
        ValueType(ICU_TEXT, TEXTS),
        ValueType("archive.code", TEXTS),
        ValueType("positive[]", words("{1,2} {} {NULL}")),
        ValueType("pair[]", quoted('{"(1,a)"}', '{NULL,"(,)"}')),
        ValueType("span", words("[0.1,5) empty (,3]")),
        ValueType("interval day to second(2)", quoted("1 day 00:00:00.25", "24 hours")),
        ValueType("varchar(5)[]", quoted("{a,b}", "{}")),
        ValueType("box[]", words("{(1,1),(0,0);(2,2),(1,1)} {}")),
        ValueType('"char"', quoted("a", "")),
    ),
    keys=(
        *BASE.keys,
        KeyType(ICU_TEXT, TEXT_KEYS, text_key),
        KeyType("citext", quoted("a", "B", "á"), text_key),
        KeyType("integer[]", words("{} {0,0}"), lambda number: f"'{{{number}}}'"),
    ),
    conversions=(
        *BASE.conversions,
        TypeChange("text", ICU_TEXT),
        TypeChange("text", "citext"),
        TypeChange(C_TEXT, ICU_TEXT),
        TypeChange(ICU_TEXT, "text"),
        TypeChange("positive", "integer"),
        TypeChange("varchar(20)", "archive.code"),
        TypeChange("timestamp", "timestamptz"),
    ),
    preamble=(
        *BASE.preamble,
        "CREATE SCHEMA archive",
        SEARCH_PATH,
        'CREATE DOMAIN archive.code AS varchar(30) COLLATE "POSIX"',
        "CREATE TYPE span AS RANGE (subtype = float8)",
    ),
)


class OrderedModel(Model):
    def __init__(self, random: Random) -> None:
        super().__init__(random, POSTGRES, POSTGRES)
        self.catalog = CATALOG
        # Some of these have been dropped with their column or table.
        self.indexes: list[str] = []

    def new_table(self, name: str, *, partitioned: bool = False) -> Table:
        table = super().new_table(name, partitioned=partitioned)
        table.is_keyless = self.chance(0.3)
        table.full_identity |= table.is_keyless
        return table
