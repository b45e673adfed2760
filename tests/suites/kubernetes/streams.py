"""Numbered streams from a Datagen source through Kafka to an HTTP sink, observed in Kafka and at the end."""

import json
import threading
import time
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from tests.harness.checks import eventually
from tests.harness.topics import Topics

from .cluster.api import Object
from .cluster.sandbox import ADDRESS
from .ledger import Ledger
from .servers import KAFKA

# With two, both workers have tasks.
STREAMS = 2
# The mean is half of it, so a stream has about 40 records a second.
MAX_INTERVAL_MS = 50
PROGRESS_RECORDS = 40
SECRET_HEADER = "X-Secret"

NUMBER = {"type": "int", "arg.properties": {"iteration": {"start": 1}}}
SCHEMA = {"type": "record", "name": "numbered", "fields": [{"name": "id", "type": NUMBER}]}


@dataclass
class Stream:
    topic: str
    in_topic: Ledger = field(default_factory=Ledger)
    at_sink: Ledger = field(default_factory=Ledger)
    # The value of `SECRET_HEADER` in the sink's last request.
    secret: str | None = None


@dataclass(frozen=True)
class Measurement:
    """The sums over all streams."""

    gaps: int
    duplicates_in_topic: int
    # These include the duplicates in the topic.
    duplicates_at_sink: int
    longest_pause: float


class Streams(ExitStack):
    def __init__(self, prefix: str) -> None:
        super().__init__()
        topics = [f"{prefix}-numbers-{index}" for index in range(STREAMS)]
        self.by_topic = {topic: Stream(topic) for topic in topics}
        for topic in topics:
            Topics(KAFKA).create(topic, 1)

        self._port = self._serve_sinks()
        self._is_closed = threading.Event()
        reader = threading.Thread(target=self._read_topics)
        reader.start()
        self.callback(reader.join)
        self.callback(self._is_closed.set)

    def source(self, stream: Stream) -> Object:
        config = {
            "connector.class": "io.confluent.kafka.connect.datagen.DatagenConnector",
            "kafka.topic": stream.topic,
            "schema.string": json.dumps(SCHEMA),
            "max.interval": str(MAX_INTERVAL_MS),
        }
        return {"name": f"{stream.topic}-source", "config": config}

    def sink(self, stream: Stream) -> Object:
        config = {
            "connector.class": "io.confluent.connect.http.HttpSinkConnector",
            "topics": stream.topic,
            "http.api.url": f"http://{ADDRESS}:{self._port}/{stream.topic}",
            "request.body.format": "json",
            "batch.max.size": "100",
        }
        return {"name": f"{stream.topic}-sink", "config": config}

    def connectors(self) -> list[Object]:
        return [make(stream) for stream in self.by_topic.values() for make in (self.source, self.sink)]

    def await_progress(self, when: str) -> None:
        """Waits for records that did not exist at the call. Any repeated ones arrive before those."""
        streams = self.by_topic.values()
        targets = [(stream, stream.in_topic.highest + PROGRESS_RECORDS) for stream in streams]
        for stream, target in targets:
            for place, ledger in ("in the topic", stream.in_topic), ("at the sink of", stream.at_sink):
                self._await_number(ledger, target, f"new records {place} {stream.topic} {when}")

    def measure(self) -> Measurement:
        """Returns what has happened since the last call."""
        self.await_progress("after the step")
        in_topic = [stream.in_topic.take() for stream in self.by_topic.values()]
        at_sink = [stream.at_sink.take() for stream in self.by_topic.values()]
        return Measurement(
            gaps=sum(max(topic.gaps, sink.gaps) for topic, sink in zip(in_topic, at_sink, strict=True)),
            duplicates_in_topic=sum(tally.duplicates for tally in in_topic),
            duplicates_at_sink=sum(tally.duplicates for tally in at_sink),
            longest_pause=max(tally.longest_pause for tally in at_sink),
        )

    @staticmethod
    def _await_number(ledger: Ledger, number: int, what: str) -> None:
        eventually(what, lambda: ledger.highest >= number)

    def _serve_sinks(self) -> int:
        streams = self.by_topic

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                stream = streams[self.path.removeprefix("/")]
                stream.secret = self.headers[SECRET_HEADER]
                for record in json.loads(self.rfile.read(int(self.headers["Content-Length"]))):
                    stream.at_sink.record(record["id"], time.monotonic())

                self.send_response_only(204)
                self.end_headers()

        server = self.enter_context(ThreadingHTTPServer((ADDRESS, 0), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.callback(server.shutdown)
        return server.server_port

    def _read_topics(self) -> None:
        settings: dict[str, str | int | float | bool] = {
            "bootstrap.servers": KAFKA,
            "group.id": "observer",
            "enable.auto.commit": False,
            "reconnect.backoff.max.ms": 500,
            "log_level": 0,
        }
        with closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in self.by_topic])
            while not self._is_closed.is_set():
                message = consumer.poll(0.2)
                if message is not None and not message.error():
                    number = json.loads(message.value() or "")["payload"]["id"]
                    self.by_topic[message.topic() or ""].in_topic.record(number, time.monotonic())
