package towpath.scripted;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;

/** A sink that writes nothing but its calls. Its seeks and pauses concern partition 0. */
public final class ScriptedSink extends SinkConnector {
    private final ConnectorCalls calls = new ConnectorCalls();

    @Override
    public String version() {
        return "1";
    }

    @Override
    public ConfigDef config() {
        return new ConfigDef();
    }

    @Override
    public void start(Map<String, String> config) {
        calls.start(config, context);
    }

    @Override
    public Class<? extends Task> taskClass() {
        return Work.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        return calls.taskConfigs(maxTasks);
    }

    @Override
    public void stop() {
        calls.stop();
    }

    public static final class Work extends SinkTask {
        /** A pause ends in this periodic commit, so that it outlasts a rebalance. */
        private static final int PAUSED_COMMITS = 3;

        private final Script script = new Script();
        private TopicPartition busy;
        private int commitsUntilResume;
        private SinkRecord first;
        private SinkRecord latest;

        @Override
        public String version() {
            return "1";
        }

        @Override
        public void start(Map<String, String> config) {
            script.configure(config);
            busy = new TopicPartition(config.get("topics"), 0);
            ObjectNode details = Script.details().put("has_own_config", config.equals(context.configs()));
            script.call("start", details, this::perform);
        }

        @Override
        public void open(Collection<TopicPartition> partitions) {
            script.call("open", details(partitions), this::perform);
        }

        @Override
        public void put(Collection<SinkRecord> records) {
            ObjectNode details = details(List.of());
            ArrayNode positions = details.putArray("records");
            for (SinkRecord record : records) {
                positions.addArray().add(record.originalKafkaPartition()).add(record.originalKafkaOffset());
                first = first == null ? record : first;
                latest = record;
            }
            script.call(records.isEmpty() ? "emptyPut" : "put", details, this::perform);
        }

        @Override
        public Map<TopicPartition, OffsetAndMetadata> preCommit(Map<TopicPartition, OffsetAndMetadata> offsets) {
            ObjectNode details = details(offsets.keySet());
            ArrayNode positions = details.putArray("offsets");
            offsets.forEach((partition, next) -> positions.addArray().add(partition.partition()).add(next.offset()));

            script.call("preCommit", details, (step, result) -> {
                if (step.equals("return") && commitsUntilResume > 0 && ownsBusy() && --commitsUntilResume == 0) {
                    context.resume(busy);
                    result.put("is_paused", false);
                }
                perform(step, result);
            });
            return offsets;
        }

        @Override
        public void close(Collection<TopicPartition> partitions) {
            script.call("close", details(partitions), this::perform);
        }

        @Override
        public void stop() {
            script.call("stop", details(List.of()));
        }

        private ObjectNode details(Collection<TopicPartition> partitions) {
            ObjectNode details = Script.details();
            partitions.forEach(partition -> details.withArray("partitions").add(partition.partition()));
            context.assignment().forEach(partition -> details.withArray("assignment").add(partition.partition()));
            return details;
        }

        private boolean ownsBusy() {
            return context.assignment().contains(busy);
        }

        private void perform(String step, ObjectNode result) {
            switch (step) {
                case "timeout" -> context.timeout(200);
                case "requestCommit" -> context.requestCommit();
                case "requestCommitLater" -> Script.later(context::requestCommit);
                case "seek" -> seek(result);
                case "pause" -> pause(result);
                case "report" -> report(latest, result);
                case "awaitReport" -> await(report(latest, result), result);
                case "awaitOldReport" -> await(report(first, result), result);
                case "awaitRebuiltReport" -> await(report(rebuilt(latest), result), result);
                default -> { }
            }
        }

        private void seek(ObjectNode result) {
            if (ownsBusy()) {
                long offset = latest == null || latest.kafkaPartition() != 0 ? 0 : latest.kafkaOffset() / 2;
                context.offset(busy, offset);
                result.put("sought", offset);
            }
        }

        private void pause(ObjectNode result) {
            if (ownsBusy()) {
                context.pause(busy);
                commitsUntilResume = PAUSED_COMMITS;
                result.put("is_paused", true);
            }
        }

        private static SinkRecord rebuilt(SinkRecord record) {
            return new SinkRecord(
                    record.topic(), record.kafkaPartition(), record.keySchema(), record.key(), record.valueSchema(),
                    record.value(), record.kafkaOffset(), record.timestamp(), record.timestampType());
        }

        private Future<Void> report(SinkRecord record, ObjectNode result) {
            Future<Void> written = context.errantRecordReporter().report(record, new DataException("scripted"));
            result.put("reported", (String) record.key());
            return written;
        }

        private static void await(Future<Void> written, ObjectNode result) {
            try {
                written.get();
                result.put("is_report_written", true);
            } catch (ExecutionException | InterruptedException e) {
                throw new ConnectException(e);
            }
        }
    }
}
