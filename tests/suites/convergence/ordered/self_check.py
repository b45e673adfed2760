"""Proves that the comparison of ordered copies notices each kind of difference."""

from contextlib import closing

from tests.harness.engines import POSTGRES
from tests.harness.ordered.comparison import compare, read_database
from tests.harness.postgres_client import PostgresClient
from tests.harness.servers import Servers

SETUP = """
    CREATE TYPE size AS ENUM ('s'); CREATE DOMAIN fit AS size; CREATE TYPE item AS (fit fit);
    CREATE TABLE t (n numeric, note varchar(200), items item[]);
    INSERT INTO t VALUES (1, NULL), (1, NULL), (2, repeat('x', 100))"""
CHANGES = (
    "DELETE FROM t WHERE ctid = '(0,1)'",
    "UPDATE t SET n = 1.0 WHERE n = 1",
    "UPDATE t SET note = note || ' '",
    "UPDATE t SET note = '' WHERE note IS NULL",
    "CREATE TABLE empty (n integer)",
    "ALTER TABLE empty ADD m integer",
    "DROP TABLE empty",
    "ALTER TABLE t ALTER note TYPE varchar(201)",
    'ALTER TABLE t ALTER note TYPE varchar(201) COLLATE "C"',
    "ALTER TABLE t ALTER n SET NOT NULL",
    "CREATE INDEX i ON t (n)",
    "DROP INDEX i; CREATE INDEX i ON t (n) WHERE n > 0",
    "ALTER TYPE size ADD VALUE 'm'",
)


def check_comparison(servers: Servers, database: str) -> None:
    with servers.database(POSTGRES, database) as url, closing(PostgresClient(url)) as client:
        client.execute(SETUP)
        for change in CHANGES:
            before = read_database(client)
            client.execute(change)
            if not compare(before, client):
                raise AssertionError(f"the comparison does not notice `{change}`")
