"""Chooses the connectors of a pipeline, and writes their configurations with only the required keys."""

from dataclasses import dataclass
from enum import Enum
from random import Random
from urllib.parse import urlsplit
from zlib import crc32

from tests.harness.engines import MARIADB, MYSQL, POSTGRES, SEARCH, family

Config = dict[str, str]
Transforms = list[Config]

TABLES = ("users", "orders")
HIDDEN_COLUMN = "secret"
CLOCK_COLUMN = "updated_at"
CDC_CLASSES = {
    POSTGRES: "io.debezium.connector.postgresql.PostgresConnector",
    MYSQL: "io.debezium.connector.mysql.MySqlConnector",
    MARIADB: "io.debezium.connector.mariadb.MariaDbConnector",
}
SEARCH_CLASSES = {
    "elasticsearch": "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
    "opensearch": "io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector",
}
CONFLUENT_SINK = "io.confluent.connect.jdbc.JdbcSinkConnector"
DEBEZIUM_SINK = "io.debezium.connector.jdbc.JdbcSinkConnector"
JSON = "org.apache.kafka.connect.json.JsonConverter"
JSON_SCHEMA = "io.confluent.connect.json.JsonSchemaConverter"
CONVERTERS = {
    JSON: 5,
    "io.confluent.connect.avro.AvroConverter": 3,
    JSON_SCHEMA: 1,
    "io.confluent.connect.protobuf.ProtobufConverter": 1,
}
FLATTEN = {"type": "io.debezium.transforms.ExtractNewRecordState"}
KEY_FROM_VALUE = {"type": "org.apache.kafka.connect.transforms.ValueToKey", "fields": "id"}
KEY_AS_ID = {"type": "org.apache.kafka.connect.transforms.ExtractField$Key", "field": "id"}
TOPIC_AS_TABLE = {
    "type": "org.apache.kafka.connect.transforms.RegexRouter",
    "regex": r".*\.([^.]+)",
    "replacement": "$1",
}


class Capture(Enum):
    """How the source reads. The values of the JDBC source's members are its `mode`."""

    WHOLE = "whole events"
    FLATTENED_BY_SOURCE = "events that the source flattens"
    FLATTENED_BY_SINK = "events that the sink flattens"
    BY_ID = "incrementing"
    BY_TIME = "timestamp"
    BY_TIME_AND_ID = "timestamp+incrementing"

    @property
    def is_polled(self) -> bool:
        return self in (Capture.BY_ID, Capture.BY_TIME, Capture.BY_TIME_AND_ID)


@dataclass(frozen=True)
class Addresses:
    """What differs between two runs of a seed."""

    # Starts the names of the topics, the indexes and the slot.
    prefix: str
    schema: str
    source_url: str
    target_url: str
    kafka: str
    registry: str

    def topic(self, table: str) -> str:
        return f"{self.prefix}.{self.schema}.{table}"


@dataclass(frozen=True)
class Connectors:
    source: str
    target: str
    capture: Capture
    converter: str
    sink_class: str
    # The key that hides `HIDDEN_COLUMN`, if the tables have that column.
    hiding_key: str | None

    def __str__(self) -> str:
        hiding = f", with {self.hiding_key}" if self.hiding_key else ""
        return f"{self.capture.value}{hiding}, through {self.converter}, into {self.sink_class}"

    def source_config(self, at: Addresses) -> Config:
        if self.capture.is_polled:
            return self._polling(at) | self._converters(at) | chain([KEY_FROM_VALUE])

        transforms = [FLATTEN] if self.capture is Capture.FLATTENED_BY_SOURCE else []
        return self._cdc(at) | self._converters(at) | chain(transforms)

    def sink_config(self, at: Addresses) -> Config:
        transforms = [FLATTEN] if self.capture is Capture.FLATTENED_BY_SINK else []
        if family(self.target) != SEARCH:
            own = self._jdbc_sink(at)
            transforms.append(TOPIC_AS_TABLE)
        elif self.capture is Capture.WHOLE:
            own = search_connection(at) | {"change.events.unwrap": "true"}
        else:
            own = search_connection(at) | {"behavior.on.null.values": "delete"}
            transforms.append(KEY_AS_ID)

        common = {"connector.class": self.sink_class, "topics": ",".join(map(at.topic, TABLES))}
        return common | own | self._converters(at) | chain(transforms)

    def _converters(self, at: Addresses) -> Config:
        """The workers' default is `JSON`."""
        if self.converter == JSON:
            return {}
        keys = {"converter": self.converter, "converter.schema.registry.url": at.registry}
        return {f"{part}.{key}": value for part in ("key", "value") for key, value in keys.items()}

    def _cdc(self, at: Addresses) -> Config:
        url = urlsplit(at.source_url)
        config = {
            "connector.class": CDC_CLASSES[self.source],
            "database.hostname": url.hostname or "",
            "database.port": str(url.port),
            "database.user": url.username or "",
            "database.password": url.password or "",
            "topic.prefix": at.prefix,
            "table.include.list": ",".join(f"{at.schema}.{table}" for table in TABLES),
        }
        if self.hiding_key:
            config[self.hiding_key] = ",".join(f"{at.schema}.{table}.{HIDDEN_COLUMN}" for table in TABLES)

        if self.source == POSTGRES:
            return config | {
                "database.dbname": url.path[1:],
                "plugin.name": "pgoutput",
                "slot.name": at.prefix,
            }
        return config | {
            "database.include.list": at.schema,
            "database.server.id": str(crc32(at.prefix.encode()) % 10**9 + 1000),
            "schema.history.internal.kafka.bootstrap.servers": at.kafka,
            "schema.history.internal.kafka.topic": f"{at.prefix}-history",
        }

    def _polling(self, at: Addresses) -> Config:
        config = {
            "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
            "mode": self.capture.value,
            "table.whitelist": ",".join(TABLES),
            "topic.prefix": at.topic(""),
        }
        if self.capture is not Capture.BY_TIME:
            config["incrementing.column.name"] = "id"
        if self.capture is not Capture.BY_ID:
            config["timestamp.column.name"] = CLOCK_COLUMN
        return config | jdbc_connection(at.source_url, "connection.user")

    def _jdbc_sink(self, at: Addresses) -> Config:
        mirroring = {"insert.mode": "upsert", "delete.enabled": "true"}
        if self.sink_class == DEBEZIUM_SINK:
            own = {"primary.key.mode": "record_key", "schema.evolution": "basic"}
            return mirroring | own | jdbc_connection(at.target_url, "connection.username")

        own = {"pk.mode": "record_key", "auto.create": "true", "auto.evolve": "true"}
        return mirroring | own | jdbc_connection(at.target_url, "connection.user")


def choose(random: Random, source: str, target: str) -> Connectors:
    (capture,) = random.choices(list(Capture), weights=(4, 3, 3, 1, 1, 1))
    (converter,) = random.choices(list(CONVERTERS), weights=list(CONVERTERS.values()))
    sink_class = SEARCH_CLASSES.get(target) or random.choice((CONFLUENT_SINK, DEBEZIUM_SINK))

    hiding_key = random.choice(("column.exclude.list", "column.mask.with.8.chars"))
    hides = not capture.is_polled and random.random() < 0.3
    return Connectors(source, target, capture, converter, sink_class, hiding_key if hides else None)


def jdbc_connection(address: str, user_key: str) -> Config:
    url = urlsplit(address)
    return {
        "connection.url": f"jdbc:{url.scheme}://{url.hostname}:{url.port}{url.path}",
        user_key: url.username or "",
        "connection.password": url.password or "",
    }


def search_connection(at: Addresses) -> Config:
    return {"connection.url": f"http://{urlsplit(at.target_url).netloc}"}


def chain(transforms: Transforms) -> Config:
    named = {f"t{index}": transform for index, transform in enumerate(transforms)}
    keys = {f"transforms.{name}.{key}": value for name in named for key, value in named[name].items()}
    return {"transforms": ",".join(named)} | keys if named else {}
