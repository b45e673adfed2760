"""Upgrades `towpath standalone`, whose sources must continue from their offsets file."""

import json
import re
import secrets
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

from tests.harness.checks import eventually, expect
from tests.harness.comparison import connect_sql
from tests.harness.engines import POSTGRES
from tests.harness.ports import free_address, release
from tests.harness.servers import Servers
from tests.harness.topics import Topics

from .workload import create_database, file_source, jdbc_source, postgres_cdc

TABLE = (
    "CREATE TABLE notes (id int PRIMARY KEY, note text, written timestamp NOT NULL DEFAULT LOCALTIMESTAMP)"
)
POLLING_MODES = ("incrementing", "timestamp", "timestamp+incrementing")
NOTE = re.compile(rb"note (\d+)")
JSON = "org.apache.kafka.connect.json.JsonConverter"


@contextmanager
def running(programs: Path, folder: Path, files: list[Path]) -> Iterator[None]:
    """Stops the process gracefully, so that it stores its last offsets."""
    with (folder / "towpath.log").open("ab") as log:
        command = [str(programs.resolve() / "towpath"), "standalone", *map(str, files)]
        process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)
        try:
            yield
        finally:
            process.terminate()
            code = process.wait(60)
    expect("the exit code of `towpath standalone`", code, 0)


def upgrade_standalone(servers: Servers, folder: Path, old: Path, new: Path) -> None:
    folder.mkdir()
    kafka = servers.addresses["KAFKA_BOOTSTRAP"]
    url = create_database(servers, POSTGRES)
    lines = folder / "lines.txt"
    tag = f"standalone_{secrets.token_hex(4)}"

    # Each connector's name starts the name of its topic.
    configs = {
        f"{tag}_file": file_source(lines, f"{tag}_file"),
        f"{tag}_cdc": postgres_cdc(url, f"{tag}_cdc", "public.notes"),
    }
    for number, mode in enumerate(POLLING_MODES):
        configs[f"{tag}_jdbc{number}"] = jdbc_source(url, "notes", mode, f"{tag}_jdbc{number}.")

    address = free_address()
    files = [folder / "worker.properties"]
    files[0].write_text(
        f"bootstrap.servers={kafka}\nlisteners=http://{address}\noffset.storage.file.filename=offsets\n"
        f"key.converter={JSON}\nvalue.converter={JSON}\n"
    )
    for name, config in configs.items():
        files.append(folder / f"{name}.json")
        files[-1].write_text(json.dumps({"name": name, "config": config}))
    release(address)

    topics = Topics(kafka)

    def sent(name: str) -> Counter[int]:
        values = (record.value or b"" for record in topics.records(name))
        return Counter(int(number) for value in values for number in NOTE.findall(value))

    def have_all_sent(number: int) -> bool:
        return all(number in sent(name) for name in configs)

    with closing(connect_sql(url)) as client:
        client.execute(TABLE)
        for last, programs in ((10, old), (20, new), (30, new)):
            for number in range(last - 9, last + 1):
                client.execute(f"INSERT INTO notes (id, note) VALUES ({number}, 'note {number}')")
                with lines.open("a") as file:
                    file.write(f"note {number}\n")

            with running(programs, folder, files):
                eventually("each source's last record", partial(have_all_sent, last))
            for name in configs:
                expect(f"the records of {name}", sent(name), Counter(range(1, last + 1)))
    print("ok: the sources have neither repeated nor skipped a record", flush=True)
