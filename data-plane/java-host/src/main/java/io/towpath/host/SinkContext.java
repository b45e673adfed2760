package io.towpath.host;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Future;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.metrics.PluginMetrics;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.errors.IllegalWorkerStateException;
import org.apache.kafka.connect.runtime.WorkerSinkTaskContext;
import org.apache.kafka.connect.sink.ErrantRecordReporter;
import org.apache.kafka.connect.sink.SinkRecord;

/**
 * What a sink task asks for is sent at once; the worker does it before it goes on. It extends Kafka Connect's own class
 * because Iceberg's sink takes the consumer from a private field of that.
 */
final class SinkContext extends WorkerSinkTaskContext {
    private final TaskConsumer consumer;
    private final DeadLetters deadLetters;
    private final String name;
    private final Map<String, String> configs;
    private final PluginMetrics metrics;
    private final boolean hasReporter;
    private final boolean toleratesErrors;

    SinkContext(TaskConsumer consumer, DeadLetters deadLetters, Start start, PluginMetrics metrics) {
        super(consumer.asKafkaConsumer(), null, null);
        this.consumer = consumer;
        this.deadLetters = deadLetters;
        this.name = start.name();
        this.metrics = metrics;
        this.configs = start.config();
        this.hasReporter = start.message().path("reports_errors").asBoolean();
        this.toleratesErrors = start.message().path("tolerates_errors").asBoolean();
    }

    @Override
    public String toString() {
        return "SinkContext{id=" + name + "}";
    }

    @Override
    public Map<String, String> configs() {
        return configs;
    }

    @Override
    public void offset(Map<TopicPartition, Long> offsets) {
        consumer.seek(offsets);
    }

    @Override
    public void offset(TopicPartition partition, long offset) {
        offset(Map.of(partition, offset));
    }

    @Override
    public void timeout(long timeoutMs) {
        consumer.send(Connection.message("timeout").put("ms", timeoutMs));
    }

    @Override
    public Set<TopicPartition> assignment() {
        return Set.copyOf(consumer.assignment());
    }

    @Override
    public void pause(TopicPartition... partitions) {
        consumer.pause(assigned("pause", partitions));
    }

    @Override
    public void resume(TopicPartition... partitions) {
        consumer.resume(assigned("resume", partitions));
    }

    private List<TopicPartition> assigned(String action, TopicPartition... partitions) {
        if (!consumer.assignment().containsAll(Arrays.asList(partitions))) {
            throw new IllegalWorkerStateException("SinkTasks may not " + action + " partitions that are not currently assigned to them.");
        }
        return Arrays.asList(partitions);
    }

    @Override
    public void requestCommit() {
        consumer.send(Connection.message("request_commit"));
    }

    @Override
    public ErrantRecordReporter errantRecordReporter() {
        return hasReporter ? this::report : null;
    }

    private Future<Void> report(SinkRecord record, Throwable error) {
        Future<Void> written = deadLetters.report(record, error);
        if (!toleratesErrors) {
            throw new ConnectException("Tolerance exceeded in error handler", error);
        }
        return written;
    }

    @Override
    public PluginMetrics pluginMetrics() {
        return metrics;
    }
}
