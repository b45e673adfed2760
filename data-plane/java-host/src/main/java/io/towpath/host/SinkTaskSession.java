package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.connect.errors.RetriableException;
import org.apache.kafka.connect.runtime.InternalSinkRecord;
import org.apache.kafka.connect.runtime.errors.ProcessingContext;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** A sink task: does one thing after the other, as the worker says, and answers each. */
final class SinkTaskSession implements Session {
    private static final Logger LOG = LoggerFactory.getLogger(SinkTaskSession.class);

    private final RecordReader reader = new RecordReader();
    private TaskConsumer consumer;
    private SinkTask task;
    /** Null if the task has no stages in the JVM. */
    private HeldRecords held;
    /** The partitions of the last call, if that was `close`. As in Kafka Connect, they are still assigned in `stop`. */
    private List<TopicPartition> closed = List.of();

    @Override
    public void run(Connection connection, Start start)
            throws IOException, InterruptedException, ReflectiveOperationException {
        task = SourceTaskSession.task(start.plugin(), start.config(), SinkTask.class);
        try (Unit unit = Unit.enterTask(start); HeldRecords opened = HeldRecords.open(PipelineLink.from(start))) {
            held = opened;
            Queries queries = new Queries(connection);
            consumer = new TaskConsumer(connection, queries);
            DeadLetters deadLetters = new DeadLetters(consumer, start);
            Inbox inbox = new Inbox(connection, queries, deadLetters);
            task.initialize(new SinkContext(consumer, deadLetters, start, unit.metrics()));
            task.start(start.config());
            connection.send(Connection.message("started").put("kafka_connect_calls", true));
            for (Connection.Frame frame = inbox.next(); frame != null; frame = inbox.next()) {
                connection.send(answer(frame));
            }
        } finally {
            closeRemaining();
            Session.stop(task::stop);
        }
        connection.send(Connection.message("stopped"));
    }

    /** Closes the partitions of a task that the worker has aborted, for example during a slow flush. */
    private void closeRemaining() {
        List<TopicPartition> open = new ArrayList<>(consumer == null ? Set.of() : consumer.assignment());
        open.removeAll(Set.copyOf(closed));
        if (!open.isEmpty()) {
            Session.stop(() -> task.close(open));
        }
    }

    private ObjectNode answer(Connection.Frame frame) {
        closed.forEach(consumer.assignment()::remove);
        closed = List.of();
        try {
            if (frame.type() == Connection.RECORDS) {
                List<SinkRecord> records = new ArrayList<>();
                reader.readEntries(frame.content()).forEach(entry -> records.add(consumed(resolve(entry))));
                return put(records);
            }
            JsonNode message = frame.json();
            String type = message.path("type").asText();
            return switch (type) {
                case "open" -> {
                    List<TopicPartition> partitions = partitions(message);
                    consumer.assign(partitions);
                    if (!partitions.isEmpty()) {
                        task.open(partitions);
                    }
                    yield Connection.message("done");
                }
                case "close" -> {
                    closed = partitions(message);
                    task.close(new ArrayList<>(closed));
                    yield Connection.message("done");
                }
                case "pre_commit" -> preCommit(message);
                default -> throw new IOException("a sink task has no use for the message \"" + type + "\"");
            };
        } catch (Exception | Error e) {
            // What becomes of the task is the worker's business: it is closed and stopped in any case.
            LOG.error("the sink failed", e);
            return Failure.fatal(e);
        }
    }

    /** Only Connect's own `RetriableException` is retried. After a Kafka client's, a sink may have dropped its buffers. */
    private ObjectNode put(List<SinkRecord> records) {
        try {
            task.put(records);
            return Connection.message("done");
        } catch (RetriableException e) {
            LOG.warn("the sink cannot do it now", e);
            return Failure.of(e);
        }
    }

    /** For a held record the worker sends only where it was read, which a transform must not change. */
    private SinkRecord resolve(RecordReader.Entry entry) {
        SinkRecord sent = entry.validRecord();
        if (entry.heldNumber() == HeldRecords.NONE) {
            return sent;
        }
        SinkRecord record = (SinkRecord) held.get(entry.heldNumber()).record();
        return new SinkRecord(
                record.topic(), record.kafkaPartition(), record.keySchema(), record.key(), record.valueSchema(),
                record.value(), record.kafkaOffset(), record.timestamp(), record.timestampType(), record.headers(),
                sent.originalTopic(), sent.originalKafkaPartition(), sent.originalKafkaOffset());
    }

    /** Some sinks look into this class of Kafka Connect for where a record was read, and commit nothing of other records. */
    private static SinkRecord consumed(SinkRecord record) {
        ConsumerRecord<byte[], byte[]> original = new ConsumerRecord<>(
                record.originalTopic(), record.originalKafkaPartition(), record.originalKafkaOffset(), null, null);
        return new InternalSinkRecord(new ProcessingContext<>(original), record);
    }

    private ObjectNode preCommit(JsonNode message) {
        Map<TopicPartition, OffsetAndMetadata> delivered = new HashMap<>();
        for (JsonNode entry : message.path("offsets")) {
            delivered.put(partition(entry), new OffsetAndMetadata(entry.path(2).asLong()));
        }
        ObjectNode answer = Connection.message("committable");
        ArrayNode offsets = answer.putArray("offsets");
        Map<TopicPartition, OffsetAndMetadata> committable = task.preCommit(delivered);
        if (committable != null) {
            committable.forEach((partition, offset) ->
                    offsets.addArray().add(partition.topic()).add(partition.partition()).add(offset.offset()));
        }
        return answer;
    }

    private static List<TopicPartition> partitions(JsonNode message) {
        List<TopicPartition> partitions = new ArrayList<>();
        message.path("partitions").forEach(entry -> partitions.add(partition(entry)));
        return partitions;
    }

    static TopicPartition partition(JsonNode entry) {
        return new TopicPartition(entry.path(0).asText(), entry.path(1).asInt());
    }
}
