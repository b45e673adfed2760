package towpath.oracle;

import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.transforms.predicates.Predicate;

/** A custom predicate. */
public class HasKey<R extends ConnectRecord<R>> implements Predicate<R> {
    @Override
    public boolean test(R record) {
        return record.key() != null;
    }

    @Override
    public ConfigDef config() {
        return new ConfigDef();
    }

    @Override
    public void configure(Map<String, ?> config) {}

    @Override
    public void close() {}
}
