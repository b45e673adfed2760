package towpath.tests;

import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.storage.Converter;

/** A value of a plugin's own class. */
public record Parcel(String text) {
    @Override
    public String toString() {
        return "<" + text + ">";
    }

    /** Reads and writes nothing but parcels. */
    public static final class Packing implements Converter {
        @Override
        public void configure(Map<String, ?> config, boolean isKey) {}

        @Override
        public byte[] fromConnectData(String topic, Schema schema, Object value) {
            return ("packed " + ((Parcel) value).text()).getBytes(StandardCharsets.UTF_8);
        }

        @Override
        public SchemaAndValue toConnectData(String topic, byte[] bytes) {
            return new SchemaAndValue(null, new Parcel(new String(bytes, StandardCharsets.UTF_8)));
        }
    }
}
