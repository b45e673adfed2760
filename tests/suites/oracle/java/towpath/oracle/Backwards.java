package towpath.oracle;

import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.kafka.common.header.Headers;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.json.JsonConverter;

/**
 * A custom converter and header converter: JSON, last byte first. Like many real ones it extends a class of Kafka, and keeps
 * in a header what it needs to read a key or value back.
 */
public class Backwards extends JsonConverter {
    private String mark;

    @Override
    public void configure(Map<String, ?> config, boolean isKey) {
        super.configure(config, isKey);
        mark = isKey ? "key.backwards" : "value.backwards";
    }

    @Override
    public byte[] fromConnectData(String topic, Headers headers, Schema schema, Object value) {
        headers.add(mark, "1".getBytes(StandardCharsets.UTF_8));
        return reversed(fromConnectData(topic, schema, value));
    }

    @Override
    public SchemaAndValue toConnectData(String topic, Headers headers, byte[] bytes) {
        return toConnectData(topic, headers.lastHeader(mark) == null ? bytes : reversed(bytes));
    }

    @Override
    public byte[] fromConnectHeader(String topic, String name, Schema schema, Object value) {
        return reversed(fromConnectData(topic, schema, value));
    }

    @Override
    public SchemaAndValue toConnectHeader(String topic, String name, byte[] bytes) {
        return toConnectData(topic, reversed(bytes));
    }

    private static byte[] reversed(byte[] bytes) {
        if (bytes == null) return null;
        byte[] reversed = new byte[bytes.length];
        for (int index = 0; index < bytes.length; index++) reversed[index] = bytes[bytes.length - 1 - index];
        return reversed;
    }
}
