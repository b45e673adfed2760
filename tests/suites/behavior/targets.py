"""Creates the target of a sink, and prints what the sink has written to it."""

import json
import sqlite3
import subprocess
import threading
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from tests.harness.clickhouse_client import ClickHouseClient
from tests.harness.comparison import connect_sql
from tests.harness.engines import CLICKHOUSE, POSTGRES, SOURCES, TARGETS
from tests.harness.json_http import OPENER, request
from tests.harness.search_client import SearchClient
from tests.harness.servers import SERVICES, Servers

from .records import printable

# The reader's kind, the server's variable and the bucket of each object store.
STORES = {
    "s3": ("s3", "MINIO_URL", "private"),
    "gcs": ("s3", "MINIO_URL", "public"),
    "azure": ("azure", "AZURITE_URL", "private"),
}
# They hold the port, the release, or what the body already shows.
UNRECORDED_HEADERS = ("host", "user-agent", "content-length")


@dataclass(frozen=True)
class Target:
    # The value of `{{target}}`.
    address: str
    read: Callable[[], list[str]]


def compact(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, default=str)


def jdbc_url(url: str) -> str:
    parts = urlsplit(url)
    return f"jdbc:{parts.scheme}://{parts.hostname}:{parts.port}{parts.path}"


def read_tables(url: str) -> list[str]:
    lines = []
    with closing(connect_sql(url)) as client:
        for table in sorted(client.tables(), key=str):
            contents = client.read(table)
            assert contents.columns
            described = client.query(
                "SELECT column_name, is_nullable, column_default FROM information_schema.columns"
                f" WHERE table_schema = '{table.schema}' AND table_name = '{table.name}'"
            )
            clauses = {
                name: " NOT NULL" * (nullable == "NO")
                + f" DEFAULT {default}" * (default not in (None, "NULL"))
                for name, nullable, default in described
            }
            schema = f"{table.schema}." if client.engine == POSTGRES else ""
            lines.append(f"table {schema}{table.name}, with the key {contents.key}")
            lines += [
                f"  {name} {info.declaration}{clauses[name]}" for name, info in contents.columns.items()
            ]
            lines += sorted(compact(list(row.values())) for row in contents.rows)
    return lines


def read_views(url: str) -> list[str]:
    lines = []
    for view, contents in sorted(ClickHouseClient(url).read_all().items()):
        assert contents.columns
        lines += [
            f"view {view}",
            *(f"  {name} {info.declaration}" for name, info in contents.columns.items()),
        ]
        rows = ([printable(v) if isinstance(v, bytes) else v for v in row.values()] for row in contents.rows)
        lines += sorted(map(compact, rows))
    return lines


def read_sqlite(path: Path) -> list[str]:
    lines = []
    with closing(sqlite3.connect(path)) as database:
        for name, definition in sorted(
            database.execute("SELECT name, sql FROM sqlite_master WHERE type = 'table'")
        ):
            lines += [definition, *sorted(map(compact, database.execute(f'SELECT * FROM "{name}"')))]
    return lines


def read_indexes(client: SearchClient) -> list[str]:
    lines = []
    for index in sorted(client.indexes()):
        url = f"{client.address}/{index}"
        request("POST", f"{url}/_refresh")
        fields = request("GET", f"{url}/_mapping")[index]["mappings"].get("properties", {})
        lines += [f"index {index}", *(f"  {name} {compact(mapping)}" for name, mapping in fields.items())]
        # The engine returns the bytes that it was sent, which parsing would change.
        with OPENER.open(f"{url}/_search?size=100&filter_path=hits.hits._id,hits.hits._source") as answer:
            hits = answer.read().removeprefix(b'{"hits":{"hits":[').removesuffix(b"]}}")
        lines += sorted(map(printable, hits.replace(b',{"_id":', b'\n{"_id":').split(b"\n")))
    return lines


def read_file(path: Path) -> list[str]:
    return [printable(line) for line in path.read_bytes().splitlines(keepends=True)]


class Endpoint(ThreadingHTTPServer):
    """Keeps the requests of the HTTP sinks, by the first segment of their path."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests: dict[str, list[tuple[str, str]]] = defaultdict(list)

    def read(self, name: str) -> list[str]:
        lines, last_head = [], ""
        for head, body in self.requests[name]:
            lines += [f"  {body}"] if head == last_head else [head, f"  {body}"]
            last_head = head
        return lines


class Handler(BaseHTTPRequestHandler):
    server: Endpoint

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = sorted(f"{k}: {v}" for k, v in self.headers.items() if k.lower() not in UNRECORDED_HEADERS)
        head = "; ".join([f"{self.command} {self.path}", *headers]).encode("latin-1")
        self.server.requests[self.path.split("/")[1]].append((printable(head), printable(body)))
        self.send_response_only(200)
        self.end_headers()

    do_PUT = do_DELETE = do_POST  # noqa: N815


class Targets:
    """Read a target only after all sinks have finished."""

    def __init__(self, servers: Servers, folder: Path, cleanup: ExitStack) -> None:
        self._servers, self._folder, self._cleanup = servers, folder, cleanup
        self._objects: dict[str, dict[str, Any]] = {}
        self._endpoint = cleanup.enter_context(Endpoint())
        threading.Thread(target=self._endpoint.serve_forever).start()
        cleanup.callback(self._endpoint.shutdown)

    def create(self, kind: str, name: str) -> Target:
        if kind in SOURCES:
            url = self._cleanup.enter_context(self._servers.database(kind, name))
            return Target(jdbc_url(url), lambda: read_tables(url))
        if kind == CLICKHOUSE:
            url = self._cleanup.enter_context(self._servers.database(kind, name))
            return Target(url, lambda: read_views(url))
        if kind in TARGETS:
            client = SearchClient(self._cleanup.enter_context(self._servers.database(kind, f"{name}.")))
            return Target(client.address, lambda: read_indexes(client))
        if kind in STORES:
            return Target(self._servers.addresses[STORES[kind][1]], lambda: self._read_objects(kind, name))
        path, endpoint = self._folder / name, f"http://127.0.0.1:{self._endpoint.server_port}/{name}"
        return {
            "file": Target(str(path), lambda: read_file(path)),
            "sqlite": Target(f"jdbc:sqlite:{path}", lambda: read_sqlite(path)),
            "http": Target(endpoint, lambda: self._endpoint.read(name)),
        }[kind]

    def _read_objects(self, kind: str, name: str) -> list[str]:
        if kind not in self._objects:
            reader, variable, bucket = STORES[kind]
            arguments = [reader, self._servers.addresses[variable], bucket, ""]
            self._objects[kind] = json.loads(
                subprocess.check_output([SERVICES, "objects-tool", "read", *arguments])
            )
        lines = []
        for path, stored in sorted(self._objects[kind].items()):
            if f"{name}." in path:
                # The reader parses JSON, so only the digest shows a change of its spelling.
                digest = f", MD5 {stored['etag']}" if path.endswith(".json") and "etag" in stored else ""
                lines += [f"object {path}{digest}", *map(compact, stored["rows"])]
        return lines
