"""Writes the input topics, and prints the records of a topic without the parts that differ between runs."""

import json
import re
import time
from collections import defaultdict
from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, Message, Producer, TopicPartition

from tests.harness.json_http import OPENER
from tests.harness.topics import TIMEOUT, Offsets

# The last millisecond of a leap day, so that time-based partitioners split the records.
INPUT_TIME_MS = 1_709_251_199_999
# Each keeps the value's JSON type, and a time also keeps its unit.
VARIABLE = [
    (r'(ts_?[mun]s"?:"?)[1-9]\d+', lambda found: f"{found[1]}<{len(found[0]) - len(found[1])} digits>"),
    (r'((?:"|;|iodebezium)(?:lsn|tx[iI]d|pos|thread)"?:"?)[1-9]\d*', lambda found: f"{found[1]}<number>"),
    # The first position is null until the source has seen a commit, even one of autovacuum.
    (
        r'(sequence"?:"?\[)(?:null|\\"\d+\\")(,\\")\d+',
        lambda found: f"{found[1]}<previous>{found[2]}<number>",
    ),
    (r'("file":"binlog\.)\d+', lambda found: f"{found[1]}<number>"),
    (r'("gtid":")[0-9a-f:-]+', lambda found: f"{found[1]}<gtid>"),
    (r'("time":")[\d-]{10}T[\d:.]+Z', lambda found: f"{found[1]}<time>"),
    (r"(context\.runId=)[0-9a-f-]{36}", lambda found: f"{found[1]}<uuid>"),
]
ENVELOPE = re.compile(rb'\{"schema":(\{.*?\})(,"payload":.*)', re.DOTALL)
EXT_JSON = re.compile(rb'\{"schemaId":(\d+)(.*)', re.DOTALL)


def printable(data: bytes | None) -> str:
    """Decodes UTF-8, and writes other bytes and invisible characters as `<HEX>`."""
    if data is None:
        return "<null>"
    text = "".join(
        f"<{each.encode(errors='surrogateescape').hex()}>" if is_invisible(each) else each
        for each in data.decode(errors="surrogateescape")
    )
    return re.sub(" $", "<20>", text) or "<empty>"


def is_invisible(character: str) -> bool:
    # `str.isprintable` would depend on Python's version of Unicode.
    return bool(re.match("[\0-\x1f\x7f-\xa0\u2028\u2029\ufeff\udc80-\udcff]", character))


def normalize(line: str) -> str:
    for pattern, replacement in VARIABLE:
        line = re.sub(pattern, replacement, line)
    return line


def produce(bootstrap: str, topic: str, path: Path) -> None:
    """Sends the records of an input file in JsonConverter's format."""
    document = json.loads(path.read_bytes())
    producer = Producer({"bootstrap.servers": bootstrap})
    for number, record in enumerate(document["records"]):
        key, value = (
            None
            if record[part] is None
            else json.dumps({"schema": document[f"{part}_schema"], "payload": record[part]})
            for part in ("key", "value")
        )
        producer.produce(topic, value, key, headers=record.get("headers"), timestamp=INPUT_TIME_MS + number)
    if producer.flush(TIMEOUT):
        raise TimeoutError(f"Kafka did not accept the records of {path.name}")


def consume(bootstrap: str, ends: Offsets) -> dict[str, list[Message]]:
    topics: dict[str, list[Message]] = defaultdict(list)
    settings = {"bootstrap.servers": bootstrap, "group.id": "behavior", "enable.auto.commit": False}
    deadline = time.monotonic() + TIMEOUT
    with closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition(*partition, 0) for partition in ends])

        # The streams of ordered copies keep growing, so a total count would end before the other topics do.
        unread = dict(ends)
        while any(count > 0 for count in unread.values()):
            message = consumer.poll(max(0, deadline - time.monotonic()))
            if message is None or message.error():
                raise RuntimeError(f"cannot read the topics: {message.error() if message else 'timed out'}")

            topic = str(message.topic())
            topics[topic].append(message)
            unread[topic, message.partition() or 0] -= 1
    return topics


class Printer:
    """Prints each schema once, and refers to it by a number instead of repeating it or its registry ID."""

    def __init__(self, registry: str | None) -> None:
        self._registry = registry
        self._schemas: list[bytes] = []

    def records(self, messages: list[Message]) -> list[str]:
        lines, last_headers = [], ""
        for message in messages:
            pairs = message.headers() or []
            assert isinstance(pairs, list)
            has_prefix = not any(name.endswith(".globalId") for name, _ in pairs)
            headers = ", ".join(f"{name}={self._header(name, value)}" for name, value in pairs)
            if headers != last_headers:
                lines.append(f"headers from here on: {headers or '<none>'}")
                last_headers = headers
            lines.append(
                " => ".join(self._data(each, has_prefix) for each in (message.key(), message.value()))
            )
        return [normalize(line) for line in lines]

    def schemas(self) -> list[str]:
        """Starts a line at each field, so that a difference is easy to find."""
        lines = []
        for number, schema in enumerate(self._schemas, 1):
            text = re.sub(r'(?<=\},)(?=[{"])(?!"field"|"default")', "\n  ", schema.decode())
            lines += f"schema {number}: {text}".split("\n")
        return lines

    def _schema(self, text: bytes) -> str:
        if text not in self._schemas:
            self._schemas.append(text)
        return f"schema {self._schemas.index(text) + 1}"

    def _registered(self, kind: str, number: int) -> str:
        try:
            with OPENER.open(f"{self._registry}/apis/registry/v3/ids/{kind}s/{number}", timeout=60) as answer:
                return f"<{kind} of {self._schema(answer.read())}>"
        except OSError as error:
            return f"<{kind} {number}: {error}>"

    def _header(self, name: str, value: str | bytes | None) -> str:
        assert not isinstance(value, str)
        if name.endswith(".globalId") and value and len(value) == 8:
            return self._registered("globalId", int.from_bytes(value, "big"))
        return printable(value)

    def _data(self, data: bytes | None, has_prefix: bool) -> str:
        if data and (found := ENVELOPE.fullmatch(data)):
            return f'{{"schema":<{self._schema(found[1])}>{printable(found[2])}'
        if data and self._registry and (found := EXT_JSON.fullmatch(data)):
            return f'{{"schemaId":{self._registered("contentId", int(found[1]))}{printable(found[2])}'
        if data and self._registry and has_prefix and data[0] == 0:
            return (
                f"<00>{self._registered('contentId', int.from_bytes(data[1:5], 'big'))}{printable(data[5:])}"
            )
        return printable(data)
