package towpath.tests;

import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.transforms.predicates.Predicate;

/** Selects the values that start with the letter o. */
public final class StartsWithO<R extends ConnectRecord<R>> implements Predicate<R> {
    @Override
    public boolean test(R record) {
        return String.valueOf(record.value()).startsWith("o");
    }

    @Override
    public void configure(Map<String, ?> config) {}

    @Override
    public ConfigDef config() {
        return new ConfigDef();
    }

    @Override
    public void close() {}
}
