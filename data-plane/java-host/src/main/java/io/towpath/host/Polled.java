package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Records that the worker has and that are not done yet, for tasks that want to know of each when it is. */
final class Polled {
    private static final Logger LOG = LoggerFactory.getLogger(Polled.class);

    private final SourceTask task;
    private final boolean isFollowed;
    private final Map<Long, SourceRecord> records = new HashMap<>();
    /** Records are numbered as they were polled. */
    private long next;

    Polled(SourceTask task) {
        this.task = task;
        this.isFollowed = overrides(task, "commitRecord", SourceRecord.class, RecordMetadata.class);
    }

    static boolean overrides(SourceTask task, String method, Class<?>... parameters) {
        try {
            return task.getClass().getMethod(method, parameters).getDeclaringClass() != SourceTask.class;
        } catch (NoSuchMethodException e) {
            throw new IllegalStateException("every source task has " + method, e);
        }
    }

    /** Whether the task does something when a record is done. */
    boolean isFollowed() {
        return isFollowed;
    }

    synchronized void add(List<SourceRecord> batch) {
        if (isFollowed) {
            for (SourceRecord record : batch) {
                records.put(next++, record);
            }
        }
    }

    private synchronized SourceRecord take(long number) {
        return records.remove(number);
    }

    /** Kafka has some, others were left out; each list has the first and last numbers of ranges. */
    void done(JsonNode message) {
        // In the order in which they were polled, as far as they are done: tasks take the last one for the newest.
        List<Range> ranges = new ArrayList<>();
        for (JsonNode range : message.path("written")) {
            ranges.add(Range.of(range, message.path("positions").path(ranges.size())));
        }
        message.path("left_out").forEach(range -> ranges.add(Range.of(range, null)));
        ranges.sort((one, other) -> Long.compare(one.first, other.first));
        ranges.forEach(this::done);
    }

    private void done(Range range) {
        for (long number = range.first; number <= range.last; number++) {
            SourceRecord record = take(number);
            if (record == null) {
                LOG.warn("the worker says that record {} is done, which is not on its way", number);
                continue;
            }
            try {
                task.commitRecord(record, range.metadata(number, record));
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
                return;
            } catch (Exception | LinkageError e) {
                LOG.warn("the source could not be told that a record is done", e);
            }
        }
    }

    /** `position` is the topic, partition and offset of the first record; null if they were left out. */
    private record Range(long first, long last, JsonNode position) {
        static Range of(JsonNode numbers, JsonNode position) {
            return new Range(numbers.path(0).asLong(), numbers.path(1).asLong(), position);
        }

        /** -1 stands for what is not known. */
        RecordMetadata metadata(long number, SourceRecord record) {
            if (position == null) {
                return null;
            }
            TopicPartition partition = new TopicPartition(position.path(0).asText(record.topic()), position.path(1).asInt(-1));
            long offset = Math.max(position.path(2).asLong(-1), -1);
            long timestamp = record.timestamp() == null ? -1 : record.timestamp();
            return new RecordMetadata(partition, offset, (int) (number - first), timestamp, -1, -1);
        }
    }
}
