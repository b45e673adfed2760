"""Creates, measures and deletes the topics of a pipeline."""

import re

from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec  # type: ignore[attr-defined]
from confluent_kafka.cimpl import NewTopic

TIMEOUT = 60
# What `kcctl replicate` gives its topics.
MAX_RECORD_BYTES = 8 * 1024 * 1024
Offsets = dict[tuple[str, int], int]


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
        self._admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})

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
