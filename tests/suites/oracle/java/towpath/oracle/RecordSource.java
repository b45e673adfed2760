package towpath.oracle;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.header.ConnectHeaders;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** Sends the records that a file describes, once. The same as tests/oracle/src/connectors/source.rs. */
public final class RecordSource extends SourceConnector {
    private Map<String, String> config;

    @Override
    public void start(Map<String, String> config) {
        this.config = config;
    }

    @Override
    public Class<? extends Task> taskClass() {
        return RecordSourceTask.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        return List.of(config);
    }

    @Override
    public void stop() {}

    @Override
    public ConfigDef config() {
        return Journal.sourceConfig();
    }

    @Override
    public String version() {
        return "1";
    }

    /** Its one task. */
    public static final class RecordSourceTask extends SourceTask {
        private static final long IDLE_MS = 100;

        private final AtomicInteger done = new AtomicInteger();
        private Journal journal;
        private List<SourceRecord> records;
        private int count;

        @Override
        public void start(Map<String, String> config) {
            journal = new Journal(config.get(Journal.JOURNAL));
            records = new ArrayList<>();
            ObjectMapper mapper = new ObjectMapper();
            try {
                for (String line : Files.readAllLines(Path.of(config.get(Journal.INPUT)))) {
                    records.add(record(mapper.readTree(line), config.getOrDefault(Journal.TOPIC_PREFIX, "")));
                }
            } catch (IOException cause) {
                throw new ConnectException("the file of records cannot be read", cause);
            }
            count = records.size();
        }

        private SourceRecord record(JsonNode json, String prefix) {
            Schema keySchema = Notation.readSchema(json.get("keySchema"));
            Schema valueSchema = Notation.readSchema(json.get("valueSchema"));
            ConnectHeaders headers = new ConnectHeaders();
            for (JsonNode header : json.path("headers")) {
                Schema schema = Notation.readSchema(header.get(1));
                headers.add(header.get(0).textValue(), Notation.readValue(schema, header.get(2)), schema);
            }
            return new SourceRecord(
                    Map.of("file", "records"), Map.of("n", (long) records.size()), prefix + json.get("topic").textValue(), null,
                    keySchema, Notation.readValue(keySchema, json.get("key")),
                    valueSchema, Notation.readValue(valueSchema, json.get("value")),
                    json.hasNonNull("timestamp") ? json.get("timestamp").longValue() : null, headers);
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            if (records == null) {
                Thread.sleep(IDLE_MS);
                return null;
            }
            List<SourceRecord> all = records;
            records = null;
            return all;
        }

        /** Called for records that were dropped, too. */
        @Override
        public void commitRecord(SourceRecord record, RecordMetadata metadata) {
            if (done.incrementAndGet() == count) journal.write(JsonNodeFactory.instance.objectNode().put("done", count));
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
