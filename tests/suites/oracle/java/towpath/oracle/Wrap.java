package towpath.oracle;

import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigDef.Importance;
import org.apache.kafka.common.config.ConfigDef.Type;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.transforms.Transformation;

/** A custom transform: wraps the value in a struct, adds a header, drops tombstones, and refuses values without a schema. */
public class Wrap<R extends ConnectRecord<R>> implements Transformation<R> {
    private static final ConfigDef.Recommender LABELS = new ConfigDef.Recommender() {
        @Override
        public List<Object> validValues(String name, Map<String, Object> config) {
            return List.of("plain", "level-" + config.get("level"));
        }

        @Override
        public boolean visible(String name, Map<String, Object> config) {
            return !Integer.valueOf(1).equals(config.get("level"));
        }
    };

    private Map<String, Object> config;

    @Override
    public ConfigDef config() {
        return new ConfigDef()
                .define("level", Type.INT, 1, ConfigDef.Range.between(1, 9), Importance.HIGH, "Goes into a header.",
                        "Wrap", 1, ConfigDef.Width.SHORT, "Level", List.of("label"))
                .define("label", Type.STRING, "plain", Importance.LOW, "Goes into the struct.",
                        "Wrap", 2, ConfigDef.Width.SHORT, "Label", LABELS);
    }

    @Override
    public void configure(Map<String, ?> config) {
        this.config = config().parse(config);
    }

    @Override
    public R apply(R record) {
        if (record.value() == null) return null;
        if (record.valueSchema() == null) throw new DataException("only values with a schema can be wrapped");
        Schema schema = SchemaBuilder.struct().name("wrapped")
                .field("label", Schema.STRING_SCHEMA).field("inner", record.valueSchema()).build();
        Struct value = new Struct(schema).put("label", config.get("label")).put("inner", record.value());
        return record.newRecord(
                record.topic() + ".wrapped", record.kafkaPartition(), record.keySchema(), record.key(), schema, value,
                record.timestamp(), record.headers().duplicate().addInt("level", (Integer) config.get("level")));
    }

    @Override
    public void close() {}
}
