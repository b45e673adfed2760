"""A table that every case has besides its own. A row in its copy shows how far the pipeline has come."""

from .comparison import Client
from .tables import ReadError, TableName

NAME = "marker"
SETUP = (
    f"CREATE TABLE {NAME} (id integer PRIMARY KEY, amount decimal(30,10))",
    f"INSERT INTO {NAME} VALUES (1, 12345678901234567890.0123456789), (2, NULL)",
)
INITIAL_ROWS = 2
LAST_WRITE = f"INSERT INTO {NAME} VALUES (3, 0)"


def copied_rows(target: Client, schema: str) -> int:
    try:
        copy = target.read_copy(TableName(schema, NAME))
    except ReadError:
        return 0
    return len(copy.rows) if copy else 0
