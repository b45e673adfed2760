"""Runs the container of Debezium's PostgreSQL tutorial with a mounted file and plugin, and recreates it."""

import json
import os
import secrets
from contextlib import closing
from pathlib import Path
from signal import SIGKILL, SIGTERM
from urllib.parse import urlsplit

from confluent_kafka import Consumer, TopicPartition

from tests.harness.checks import eventually, expect, run_program
from tests.harness.engines import POSTGRES
from tests.harness.json_http import request
from tests.harness.ports import free_addresses
from tests.harness.servers import SERVICES, Servers
from tests.harness.topics import Topics

from .engines import Engine, Spec
from .roles import ARBITRARY_USER, TOPICS, await_health, node_variables

TOPIC = "dbserver1.inventory.customers"
NAME = "Müller-Groß 東京 €5"
# Only the first line takes effect. A variable overrides the second, and the image's default the third.
MOUNTED_FILE = """
value.converter.schemas.enable=false
key.converter.schemas.enable=true
value.converter=org.apache.kafka.connect.storage.StringConverter
"""


def build_plugin(folder: Path) -> Path:
    tools, classes = Path(os.environ["TOWPATH_JDK_25"], "bin"), str(folder / "classes")
    host = run_program(SERVICES, "java-plugins-tool", "host").strip()
    source, jar = Path(__file__).with_name("DefaultCharset.java"), folder / "charset.jar"
    run_program(tools / "javac", "--release=25", "-cp", f"{host}/lib/*", "-d", classes, str(source))
    run_program(tools / "jar", "--create", f"--file={jar}", "-C", classes, ".")
    return jar


def connector(database: str) -> dict[str, object]:
    url = urlsplit(database)
    config = {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": url.hostname,
        "database.port": str(url.port),
        "database.user": url.username,
        "database.password": url.password,
        "database.dbname": url.path[1:],
        "topic.prefix": "dbserver1",
        "schema.include.list": "inventory",
        "transforms": "charset",
        "transforms.charset.type": "image.DefaultCharset",
    }
    return {"name": "inventory-connector", "config": config}


def read_events(kafka: str, last_id: int) -> list[str]:
    """Reads the topic up to this row, and returns each event's operation and ID, such as `c2`."""
    events: list[str] = []
    with closing(Consumer({"bootstrap.servers": kafka, "group.id": "reader"})) as consumer:
        consumer.assign([TopicPartition(TOPIC, 0, 0)])
        while not events or events[-1][1:] != str(last_id):
            (message,) = eventually(f"the event after {events}", lambda: consumer.consume(1, 1))
            expect("the consumer's error", message.error(), None)
            key, value = json.loads(message.key() or ""), json.loads(message.value() or "")
            expect(
                "whether the key and value have schemas", ("schema" in key, "schema" in value), (False, False)
            )
            expect("the transformed name", value["after"]["last_name"], f"{NAME}!")
            events.append(f"{value['op']}{key['id']}")
    return events


def check_tutorial(engine: Engine, image: str, servers: Servers, plugin: Path, folder: Path) -> None:
    kafka, file = servers.addresses["KAFKA_BOOTSTRAP"], folder / "connect-distributed.properties"
    file.write_text(MOUNTED_FILE)
    mounts = {f"/kafka/config/{file.name}": file, "/kafka/connect/charset/charset.jar": plugin}
    rest, grpc, peer, admin = free_addresses(4)
    env = TOPICS | {
        "BOOTSTRAP_SERVERS": kafka,
        "GROUP_ID": "1",
        "STATUS_STORAGE_TOPIC": "my_connect_statuses",
    }
    env |= node_variables(rest, grpc, peer)
    env |= {"CONNECT_WORKER_ADMIN_LISTENER": admin, "CONNECT_KEY_CONVERTER_SCHEMAS_ENABLE": "false"}
    volume = f"towpath-test-{secrets.token_hex(4)}"
    spec = Spec(image, user=ARBITRARY_USER, env=env, volume=volume, mounts=mounts, network="host")
    Topics(kafka).create(TOPIC, 1)

    def insert(row: int) -> None:
        servers.execute(POSTGRES, "tutorial", f"INSERT INTO inventory.customers VALUES ({row}, '{NAME}')")

    with servers.database(POSTGRES, "tutorial") as database:
        schema = "CREATE SCHEMA inventory CREATE TABLE customers (id int PRIMARY KEY, last_name text)"
        servers.execute(POSTGRES, "tutorial", schema)
        insert(1)
        with engine.run("tutorial", spec) as container:
            await_health(container, 0, '"healthy"')
            request("POST", f"http://{rest}/connectors", connector(database))
            expect("the snapshot", read_events(kafka, 1), ["r1"])
            insert(2)
            expect("the events", read_events(kafka, 2), ["r1", "c2"])
            expect("the exit code after SIGTERM", container.stop(SIGTERM), 0)
            is_logged = "value.converter in /kafka/config" in container.log.read_text()
            expect("whether the overridden key is logged", is_logged, True)
        print(
            "ok: the tutorial runs with a mounted file and a Java 25 plugin, and stops on SIGTERM", flush=True
        )
        insert(3)
        with engine.run("tutorial-after-stop", spec) as container:
            expect("the events after a stop", read_events(kafka, 3), ["r1", "c2", "c3"])
            insert(4)
            container.stop(SIGKILL)
        insert(5)
        with engine.run("tutorial-after-kill", spec) as container:
            await_health(container, 0, '"healthy"')
            expect(
                "the distinct events after a kill", set(read_events(kafka, 5)), {"r1", "c2", "c3", "c4", "c5"}
            )
    print("ok: a recreated container loses nothing after a stop or a kill", flush=True)
