package towpath.tests;

import jakarta.ws.rs.client.ClientBuilder;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.sql.Timestamp;
import java.util.AbstractMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import javax.xml.bind.DatatypeConverter;
import net.sourceforge.argparse4j.ArgumentParsers;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.ConnectSchema;
import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.apache.logging.log4j.LogManager;

/** Sends the unusual values that `values` names, and any other word as text. A `;` ends a batch. */
public final class OddSource extends SourceConnector {
    private Map<String, String> config;

    @Override
    public void start(Map<String, String> config) {
        this.config = config;
    }

    @Override
    public Class<? extends Task> taskClass() {
        return Sender.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        return List.of(config);
    }

    @Override
    public void stop() {}

    @Override
    public ConfigDef config() {
        return new ConfigDef()
                .define("topic", ConfigDef.Type.STRING, ConfigDef.Importance.HIGH, "Where the values go.")
                .define("values", ConfigDef.Type.STRING, ConfigDef.Importance.HIGH, "Their names.");
    }

    @Override
    public String version() {
        return "1";
    }

    /** A map that prints itself as JSON, as the objects of several JSON libraries do. */
    private static final class JsonObject extends AbstractMap<String, Integer> {
        @Override
        public Set<Entry<String, Integer>> entrySet() {
            return Set.of(Map.entry("a", 1));
        }

        @Override
        public String toString() {
            return "{\"a\":1}";
        }
    }

    public static final class Sender extends SourceTask {
        private final SchemaBuilder growing = SchemaBuilder.struct();
        private final StringBuilder reused = new StringBuilder();
        private String topic;
        private String[] batches;
        private int sent;

        @Override
        public void start(Map<String, String> config) {
            topic = config.get("topic");
            batches = config.get("values").split(";");
        }

        @Override
        public List<SourceRecord> poll() {
            Probe.rest();
            return sent < batches.length
                    ? List.of(batches[sent++].split(",")).stream().map(this::record).toList()
                    : null;
        }

        private SourceRecord record(String name) {
            if (name.equals("no-record")) {
                return null;
            }
            SchemaAndValue odd = value(name);
            Map<String, ?> offset = Map.of("name", name.getBytes(StandardCharsets.UTF_8), "share", 0.1f);
            Map<String, ?> partition = Map.of("odd", name.equals("other-partition") ? 2 : 1);
            SourceRecord record = new SourceRecord(
                    partition, offset, name.equals("no-topic") ? null : topic, 0, odd.schema(), odd.value());
            if (name.equals("old-key")) {
                record.headers().addString("__debezium.newkey", "new");
            }
            return record;
        }

        private SchemaAndValue value(String name) {
            return switch (name) {
                case "uuid" -> new SchemaAndValue(null, new UUID(0, 1));
                case "parcel" -> new SchemaAndValue(null, new Parcel("own"));
                case "timestamp" -> new SchemaAndValue(null, Timestamp.valueOf("2024-01-02 03:04:05.123456"));
                case "unflipped" -> new SchemaAndValue(
                        Schema.BYTES_SCHEMA, ByteBuffer.allocate(4).put("ABCD".getBytes(StandardCharsets.UTF_8)));
                case "map" -> new SchemaAndValue(null, descendingMap());
                case "reused" -> new SchemaAndValue(null, reused.append('x'));
                case "json" -> new SchemaAndValue(null, new JsonObject());
                case "bad-default" ->
                        new SchemaAndValue(new ConnectSchema(Schema.Type.INT64, true, "none", null, null, null), 7L);
                case "unnamed-field" -> unnamedField();
                case "tree" -> tree();
                case "growing" -> grown();
                case "libraries" -> new SchemaAndValue(null, useLibrariesOfKafka());
                default -> new SchemaAndValue(Schema.STRING_SCHEMA, name);
            };
        }

        private static Map<String, Integer> descendingMap() {
            Map<String, Integer> map = new LinkedHashMap<>();
            map.put("b", 2);
            map.put("a", 1);
            return map;
        }

        private static SchemaAndValue unnamedField() {
            List<Field> fields = List.of(new Field("", 0, Schema.INT32_SCHEMA));
            Schema schema =
                    new ConnectSchema(Schema.Type.STRUCT, false, null, null, null, null, null, fields, null, null);
            return new SchemaAndValue(schema, new Struct(schema).put("", 1));
        }

        private static SchemaAndValue tree() {
            SchemaBuilder node = SchemaBuilder.struct().name("Node").optional();
            node.field("name", Schema.STRING_SCHEMA).field("child", node);
            return new SchemaAndValue(
                    node, new Struct(node).put("name", "a").put("child", new Struct(node).put("name", "b")));
        }

        private SchemaAndValue grown() {
            String field = "f" + growing.fields().size();
            growing.field(field, Schema.OPTIONAL_INT32_SCHEMA);
            return new SchemaAndValue(growing, new Struct(growing).put(field, 1));
        }

        private static String useLibrariesOfKafka() {
            LogManager.getLogger(OddSource.class).warn("logged through Log4j");
            // Resolving a target starts Jersey, which needs its service files. No request is made.
            ClientBuilder.newClient().target("http://localhost").request().buildGet();
            return ArgumentParsers.newArgumentParser("odd").formatUsage().strip()
                    + " " + DatatypeConverter.printHexBinary(new byte[] {42});
        }

        @Override
        public void stop() {}

        @Override
        public String version() {
            return "1";
        }
    }
}
