package towpath.oracle;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.header.Header;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;

/** Writes down each record that it is given. The same as tests/oracle/src/connectors/sink.rs. */
public final class RecordSink extends SinkConnector {
    private Map<String, String> config;

    @Override
    public void start(Map<String, String> config) {
        this.config = config;
    }

    @Override
    public Class<? extends Task> taskClass() {
        return RecordSinkTask.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        return List.of(config);
    }

    @Override
    public void stop() {}

    @Override
    public ConfigDef config() {
        return Journal.sinkConfig();
    }

    @Override
    public String version() {
        return "1";
    }

    /** Its one task. */
    public static final class RecordSinkTask extends SinkTask {
        private static final JsonNodeFactory JSON = JsonNodeFactory.instance;

        private Journal journal;
        private long done;

        @Override
        public void start(Map<String, String> config) {
            journal = new Journal(config.get(Journal.JOURNAL));
        }

        @Override
        public void put(Collection<SinkRecord> records) {
            for (SinkRecord record : records) journal.write(write(record));
        }

        private static ObjectNode write(SinkRecord record) {
            ObjectNode json = JSON.objectNode()
                    .put("offset", record.kafkaOffset())
                    .put("topic", record.topic())
                    .put("partition", record.kafkaPartition())
                    .put("timestamp", record.timestamp())
                    .put("timestampType", record.timestampType().name);
            json.set("keySchema", Notation.writeSchema(record.keySchema()));
            json.set("key", Notation.writeValue(record.keySchema(), record.key()));
            json.set("valueSchema", Notation.writeSchema(record.valueSchema()));
            json.set("value", Notation.writeValue(record.valueSchema(), record.value()));
            ArrayNode headers = json.putArray("headers");
            for (Header header : record.headers()) {
                headers.addArray()
                        .add(header.key())
                        .add(Notation.writeSchema(header.schema()))
                        .add(Notation.writeValue(header.schema(), header.value()));
            }
            return json;
        }

        /** The offsets count records that were dropped, too. */
        @Override
        public Map<TopicPartition, OffsetAndMetadata> preCommit(Map<TopicPartition, OffsetAndMetadata> offsets) {
            long sum = offsets.values().stream().mapToLong(OffsetAndMetadata::offset).sum();
            if (sum > done) journal.write(JSON.objectNode().put("done", sum));
            done = sum;
            return offsets;
        }

        @Override
        public void stop() {
            journal.write(JsonNodeFactory.instance.objectNode().put("stopped", true));
        }

        @Override
        public String version() {
            return "1";
        }
    }
}
