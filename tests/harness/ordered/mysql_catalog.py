"""Reads and compares the column and index definitions of MySQL and MariaDB databases."""

import re
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field

from ..comparison import SqlClient
from ..meanings import text
from .comparison import compare_definitions

COLUMNS = """
    SELECT table_name, column_name,
        concat_ws(' ', column_type, nullif(collation_name, 'binary'),
            if(is_nullable = 'NO', 'NOT NULL', NULL))
    FROM information_schema.columns WHERE table_schema = database()"""
INDEXES = """
    SELECT table_name, index_name,
        concat_ws(' ', column_name, nullif(collation, 'A'), nullif(index_type, 'BTREE'))
    FROM information_schema.statistics WHERE table_schema = database() ORDER BY seq_in_index"""
# These only affect how numbers are displayed.
DISPLAY = re.compile(r"(?:(?<=int)|(?<=year))\(\d+\)| zerofill")
# The types and collations that only one of the two servers has. MariaDB's JSON is the `longtext`.
EXCLUSIVE = re.compile("^(json|uuid|inet6|longtext utf8mb4_bin)|_0900_|_nopad_|_uca1400_")


@dataclass
class Definition:
    columns: dict[str, str] = field(default_factory=dict)
    indexes: dict[str, list[str]] = field(default_factory=dict)
    # The signed TINYINT(1) columns.
    flags: set[str] = field(default_factory=set)

    def portable_columns(self) -> set[str]:
        return {name for name, declaration in self.columns.items() if not EXCLUSIVE.search(declaration)}

    def compare(self, copy: Definition, columns: Iterable[str]) -> list[str]:
        """The copy may have further indexes, for its own lookups."""
        expected = {name: self.columns[name] for name in columns}
        found = compare_definitions("column", expected, {n: copy.columns.get(n, "absent") for n in expected})
        return found + [
            f"the copy lacks the index {name} on {parts}"
            for name, parts in self.indexes.items()
            if parts not in copy.indexes.values()
        ]


def read_definitions(client: SqlClient) -> defaultdict[str, Definition]:
    tables: defaultdict[str, Definition] = defaultdict(Definition)
    for table, column, declaration in (map(text, row) for row in client.query(COLUMNS)):
        tables[table].columns[column] = DISPLAY.sub("", declaration)
        if re.match(r"tinyint\(1\)(?! unsigned)", declaration):
            tables[table].flags.add(column)
    for table, index, part in (map(text, row) for row in client.query(INDEXES)):
        tables[table].indexes.setdefault(index, []).append(part)
    return tables
