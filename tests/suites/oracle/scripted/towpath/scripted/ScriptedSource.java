package towpath.scripted;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.ConnectorTransactionBoundaries;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.apache.kafka.connect.source.TransactionContext;

/** A source that cannot replay: each poll takes the next numbers from a queue, whatever the stored offset is. */
public final class ScriptedSource extends SourceConnector {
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
    public ConnectorTransactionBoundaries canDefineTransactionBoundaries(Map<String, String> config) {
        return ConnectorTransactionBoundaries.SUPPORTED;
    }

    @Override
    public void start(Map<String, String> config) {
        calls.start(config, context);
    }

    @Override
    public Class<? extends Task> taskClass() {
        return Boolean.parseBoolean(calls.setting("oracle.acknowledges")) ? Acknowledging.class : Plain.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        return calls.taskConfigs(maxTasks);
    }

    @Override
    public void stop() {
        calls.stop();
    }

    /** Does not override the commit methods, which a runtime can detect. */
    public static class Plain extends SourceTask {
        private static final Map<String, String> PARTITION = Map.of("queue", "only");

        final Script script = new Script();
        private int polls;

        @Override
        public String version() {
            return "1";
        }

        @Override
        public void start(Map<String, String> config) {
            script.configure(config);
            script.call("start", Script.details(), (step, result) -> {
                Map<String, Object> stored = context.offsetStorageReader().offset(PARTITION);
                result.put("stored", stored == null ? null : (Long) stored.get("number"));
            });
        }

        @Override
        public List<SourceRecord> poll() {
            List<SourceRecord> batch = new ArrayList<>();
            script.call("poll", Script.details(), (step, result) -> perform(step, batch, result));
            return batch.isEmpty() ? null : batch;
        }

        private void perform(String step, List<SourceRecord> batch, ObjectNode result) {
            TransactionContext transactions = context.transactionContext();
            switch (step) {
                case "invalid" -> take(batch, "invalid", result);
                case "dropped" -> take(batch, "dropped", result);
                case "last" -> transactions.commitTransaction(take(batch, "last", result));
                case "abort" -> {
                    take(batch, "valid", result);
                    transactions.abortTransaction();
                    result.put("ends", "abort");
                }
                default -> {
                    Script.sleep(Long.parseLong(script.setting("oracle.poll.ms")));
                    polls++;
                    for (int count = 0; count < polls % 4; count++) {
                        take(batch, "valid", result);
                    }
                    if (transactions != null && polls % 4 == 3 && !result.has("ends")) {
                        transactions.commitTransaction();
                        result.put("ends", "commit");
                    }
                }
            }
        }

        /** The pipeline drops a tombstone, and fails on a value that is not a number. */
        private SourceRecord take(List<SourceRecord> batch, String kind, ObjectNode result) {
            long number = script.counter("number").incrementAndGet();
            result.withArray("taken").addArray().add(kind).add(number);

            String value = switch (kind) {
                case "dropped" -> null;
                case "invalid" -> kind;
                default -> Long.toString(number);
            };
            Map<String, Long> offset = Map.of("number", number);
            String topic = script.setting("name");
            SourceRecord record = new SourceRecord(PARTITION, offset, topic, Schema.OPTIONAL_STRING_SCHEMA, value);
            batch.add(record);
            return record;
        }

        @Override
        public void stop() {
            script.call("stop", Script.details());
        }
    }

    public static final class Acknowledging extends Plain {
        @Override
        public void commitRecord(SourceRecord record, RecordMetadata metadata) {
            ObjectNode details = Script.details().put("number", (Long) record.sourceOffset().get("number"));
            script.call("commitRecord", details.put("offset", metadata == null ? null : metadata.offset()));
        }

        @Override
        public void commit() {
            script.call("commit", Script.details());
        }
    }
}
