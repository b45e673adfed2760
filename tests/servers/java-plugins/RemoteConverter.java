package towpath.tests;

import java.net.ConnectException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.apache.kafka.common.errors.SerializationException;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.storage.StringConverter;

/** Reads strings while the file `service` exists, and otherwise fails as a registry's converter does. */
public final class RemoteConverter extends StringConverter {
    private Path service;

    @Override
    public void configure(Map<String, ?> config, boolean isKey) {
        super.configure(config, isKey);
        service = Path.of((String) config.get("service"));
    }

    @Override
    public SchemaAndValue toConnectData(String topic, byte[] bytes) {
        if (!Files.exists(service)) {
            ConnectException refused = new ConnectException("Connection refused");
            throw new DataException("cannot deserialize", new SerializationException("no schema", refused));
        }
        SchemaAndValue read = super.toConnectData(topic, bytes);
        if (read.value().equals("bad")) {
            throw new DataException("unknown magic byte");
        }
        return read;
    }
}
