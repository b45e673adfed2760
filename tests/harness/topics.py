"""Creates, measures and deletes the topics of a pipeline."""

import re
from contextlib import closing
from dataclasses import dataclass

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec  # type: ignore[attr-defined]
from confluent_kafka.cimpl import NewPartitions, NewTopic

TIMEOUT = 60
# What `kcctl replicate` gives its topics.
MAX_RECORD_BYTES = 8 * 1024 * 1024
Offsets = dict[tuple[str, int], int]


@dataclass(frozen=True)
class Record:
    topic: str
    partition: int
    key: bytes | None
    value: bytes | None


def topic_name(pipeline: str, schema: str, table: str) -> str:
    """An unusual table name gets its FNV-1a hash as a suffix."""
    name = re.sub(r"[^a-zA-Z0-9._-]", "_", f"{pipeline}.{schema}.{table}")
    if re.fullmatch(r"[a-zA-Z0-9_-]+", table):
        return name
    digest = 0xCBF29CE484222325
    for byte in f"{schema}\0{table}".encode():
        digest = (digest ^ byte) * 0x100000001B3 % 2**64
    return f"{name}_{digest:016x}"


class Topics:
    def __init__(self, bootstrap: str) -> None:
        self._client: dict[str, str | int | float | bool] = {"bootstrap.servers": bootstrap, "log_level": 0}
        self._admin = AdminClient(self._client)

    def create(self, name: str, partitions: int, config: dict[str, str] | None = None) -> None:
        try:
            self._admin.create_topics([NewTopic(name, partitions, 1, config=config or {})])[name].result(
                TIMEOUT
            )
        except KafkaException as error:
            if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                raise

    def _partitions(self, prefix: str) -> list[tuple[str, int]]:
        topics = self._admin.list_topics(timeout=TIMEOUT).topics.items()
        return [
            (name, number) for name, topic in topics if name.startswith(prefix) for number in topic.partitions
        ]

    def names(self, prefix: str) -> list[str]:
        return sorted({name for name, _ in self._partitions(prefix)})

    def is_fully_replicated(self) -> bool:
        topics = self._admin.list_topics(timeout=TIMEOUT).topics.values()
        return all(
            len(each.isrs) == len(each.replicas) for topic in topics for each in topic.partitions.values()
        )

    def end_offsets(self, prefix: str) -> Offsets:
        """Omits the partitions that are empty, or that have no leader yet."""
        latest = OffsetSpec.latest()  # type: ignore[no-untyped-call]
        wanted = {TopicPartition(*partition): latest for partition in self._partitions(prefix)}
        answers = self._admin.list_offsets(wanted, request_timeout=TIMEOUT) if wanted else {}
        return {
            (partition.topic, partition.partition): answer.result().offset
            for partition, answer in answers.items()
            if not answer.exception() and answer.result().offset > 0
        }

    def add_partitions(self, prefix: str, count: int) -> None:
        for name in self.names(prefix):
            total = sum(topic == name for topic, _ in self._partitions(name)) + count
            self._admin.create_partitions([NewPartitions(name, total)])[name].result(TIMEOUT)

    def records(self, prefix: str) -> list[Record]:
        """Returns the committed records, in the order of each partition."""
        unread = set(self.end_offsets(prefix))
        found = []
        settings = self._client | {
            "group.id": prefix,
            "enable.auto.commit": False,
            "enable.partition.eof": True,
        }
        with closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in unread])
            while unread:
                message = consumer.poll(TIMEOUT)
                if message is None:
                    raise TimeoutError(f"cannot read the partitions {sorted(unread)}")

                partition = message.topic() or "", message.partition() or 0
                if not (error := message.error()):
                    found.append(Record(*partition, message.key(), message.value()))
                elif error.code() == KafkaError._PARTITION_EOF:
                    unread.discard(partition)
                else:
                    raise KafkaException(error)
        return found

    def replay_oldest_and_abort(self, prefix: str) -> None:
        """Produces the first record of each key again, in a transaction that is aborted."""
        oldest = {(record.topic, record.key): record for record in reversed(self.records(prefix))}

        producer = Producer(self._client | {"transactional.id": prefix})
        producer.init_transactions(TIMEOUT)
        producer.begin_transaction()
        for record in oldest.values():
            producer.produce(record.topic, record.value, record.key, record.partition)
        # An abort discards the records that have not been sent.
        producer.flush(TIMEOUT)
        producer.abort_transaction(TIMEOUT)

    def delete_records(self, prefix: str) -> None:
        """Empties the topics, as their retention would."""
        ends = [TopicPartition(*partition, end) for partition, end in self.end_offsets(prefix).items()]
        for answer in self._admin.delete_records(ends).values():
            answer.result(TIMEOUT)

    def recreate(self, prefix: str) -> None:
        for name in self.names(prefix):
            self._admin.delete_topics([name])[name].result(TIMEOUT)
            self.create(name, 1, {"max.message.bytes": str(MAX_RECORD_BYTES)})

    def delete_containing(self, text: str) -> None:
        names = [name for name in self._admin.list_topics(timeout=TIMEOUT).topics if text in name]
        for answer in (self._admin.delete_topics(names) if names else {}).values():
            answer.result(TIMEOUT)
