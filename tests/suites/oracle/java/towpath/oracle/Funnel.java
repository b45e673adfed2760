package towpath.oracle;

import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigDef.Importance;
import org.apache.kafka.common.config.ConfigDef.Type;
import org.apache.kafka.connect.components.Versioned;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.transforms.Transformation;

/**
 * Sends all records to one topic, and adds a header with the original topic, partition and timestamp.
 *
 * @param <R> the type of record
 */
public final class Funnel<R extends ConnectRecord<R>> implements Transformation<R>, Versioned {
    private String topic;

    @Override
    public String version() {
        return "1";
    }

    @Override
    public ConfigDef config() {
        return new ConfigDef().define("topic", Type.STRING, Importance.HIGH, "The topic for all records");
    }

    @Override
    public void configure(Map<String, ?> config) {
        topic = (String) config().parse(config).get("topic");
    }

    @Override
    public R apply(R record) {
        String origin = record.topic() + " " + record.kafkaPartition() + " " + record.timestamp();
        return record.newRecord(topic, null, record.keySchema(), record.key(), record.valueSchema(), record.value(),
                null, record.headers().duplicate().addString("oracle.origin", origin));
    }

    @Override
    public void close() {}
}
