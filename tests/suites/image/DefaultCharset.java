package image;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.transforms.Transformation;

/** Passes a customer's name through a file of that name, in the default charset, and appends an exclamation mark. */
public final class DefaultCharset<R extends ConnectRecord<R>> implements Transformation<R> {
    @Override
    public R apply(R record) {
        Struct row = ((Struct) record.value()).getStruct("after");
        String name = row.getString("last_name");
        try {
            Path file = Files.write(Path.of("/tmp", name), name.getBytes());
            row.put("last_name", Files.readAllLines(file, StandardCharsets.UTF_8).getFirst() + "!");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        return record.newRecord(record.topic(), record.kafkaPartition(), record.keySchema(), record.key(),
            record.valueSchema(), record.value(), record.timestamp());
    }

    @Override
    public ConfigDef config() {
        return new ConfigDef();
    }

    @Override
    public void configure(Map<String, ?> settings) {}

    @Override
    public void close() {}
}
