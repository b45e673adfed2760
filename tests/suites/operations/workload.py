"""Source databases under steady writes, and the connector configurations that both tests use."""

import secrets
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from tests.harness.checks import eventually_equal
from tests.harness.comparison import SqlClient, compare, connect_sql
from tests.harness.servers import Servers

ACCOUNTS = 50
WRITE_INTERVAL = 0.5
# `events` only grows, so a later change cannot hide a lost one. `accounts` gets updates and deletes.
TABLES = """
    CREATE TABLE events (id int PRIMARY KEY, note varchar(40));
    CREATE TABLE accounts (id int PRIMARY KEY, balance int)"""
TEXT = dict.fromkeys(("key.converter", "value.converter"), "org.apache.kafka.connect.storage.StringConverter")


def create_database(servers: Servers, engine: str) -> str:
    """Returns the URL of a new database, which lasts as long as its server."""
    name = f"db_{secrets.token_hex(4)}"
    servers.execute(engine, "", f"CREATE DATABASE {name}")
    return servers.url(engine, name)


def write(client: SqlClient, number: int) -> None:
    account = number % ACCOUNTS
    client.execute(
        f"INSERT INTO events VALUES ({number}, 'event {number}');"
        f"DELETE FROM accounts WHERE id = {account}; INSERT INTO accounts VALUES ({account}, 0);"
        f"UPDATE accounts SET balance = {number} WHERE id = {number * 7 % ACCOUNTS};"
        f"DELETE FROM accounts WHERE id = {(number + 20) % ACCOUNTS}"
    )


@contextmanager
def steady_writes(url: str, interval: float = WRITE_INTERVAL) -> Iterator[None]:
    """Creates the tables, and changes them until the block ends."""
    stopping = threading.Event()

    def write_until_stopped(client: SqlClient) -> None:
        number = 1
        while not stopping.wait(interval):
            number += 1
            write(client, number)

    with closing(connect_sql(url)) as client, ThreadPoolExecutor(1) as pool:
        client.execute(TABLES)
        write(client, 1)
        writer = pool.submit(write_until_stopped, client)
        try:
            yield
        finally:
            stopping.set()
        writer.result()


def check_copy(source: str, target: str) -> None:
    what = f"the differences between {urlsplit(source).scheme} and its copy"
    eventually_equal(what, lambda: [str(each) for each in compare(source, target)], [])


def distinct_lines(path: Path) -> set[str]:
    return set(path.read_text().splitlines()) if path.exists() else set()


def postgres_cdc(url: str, name: str, tables: str) -> dict[str, str]:
    """`name` is the slot, the publication and the topic prefix."""
    parts = urlsplit(url)
    return {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": str(parts.hostname),
        "database.port": str(parts.port),
        "database.user": str(parts.username),
        "database.password": str(parts.password),
        "database.dbname": parts.path[1:],
        "table.include.list": tables,
        "publication.autocreate.mode": "filtered",
        **dict.fromkeys(("slot.name", "publication.name", "topic.prefix"), name),
    }


def jdbc_connection(url: str) -> dict[str, str]:
    parts = urlsplit(url)
    return {
        "connection.url": f"jdbc:{parts.scheme}://{parts.hostname}:{parts.port}{parts.path}",
        "connection.user": str(parts.username),
        "connection.password": str(parts.password),
    }


def jdbc_source(url: str, table: str, mode: str, prefix: str) -> dict[str, str]:
    config = {
        "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
        "table.whitelist": table,
        "mode": mode,
        "poll.interval.ms": "200",
        "topic.prefix": prefix,
    }
    if "incrementing" in mode:
        config["incrementing.column.name"] = "id"
    if "timestamp" in mode:
        config["timestamp.column.name"] = "written"
    return config | jdbc_connection(url)


def jdbc_sink(url: str, topics: str) -> dict[str, str]:
    """Applies change events to tables with the names of their sources."""
    return {
        "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
        "topics": topics,
        "transforms": "table",
        "transforms.table.type": "org.apache.kafka.connect.transforms.RegexRouter",
        "transforms.table.regex": ".*[.](.*)",
        "transforms.table.replacement": "$1",
        "insert.mode": "upsert",
        "pk.mode": "record_key",
        "delete.enabled": "true",
        "auto.create": "true",
        **jdbc_connection(url),
    }


def file_source(path: Path, topic: str) -> dict[str, str]:
    return {"connector.class": "FileStreamSource", "file": str(path), "topic": topic, **TEXT}


def file_sink(path: Path, topic: str) -> dict[str, str]:
    return {"connector.class": "FileStreamSink", "file": str(path), "topics": topic, **TEXT}
