package towpath.oracle;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigDef.Importance;
import org.apache.kafka.common.config.ConfigDef.Type;

/** The file in which a task says what it saw, a JSON object a line. */
final class Journal {
    static final String INPUT = "oracle.input";
    static final String JOURNAL = "oracle.journal";
    static final String TOPIC_PREFIX = "oracle.topic.prefix";

    private final Path file;

    Journal(String file) {
        this.file = Path.of(file);
    }

    synchronized void write(JsonNode line) {
        try {
            Files.write(file, (line + "\n").getBytes(StandardCharsets.UTF_8), StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        } catch (IOException cause) {
            throw new UncheckedIOException(cause);
        }
    }

    static ConfigDef sinkConfig() {
        return new ConfigDef().define(JOURNAL, Type.STRING, Importance.HIGH, "Where the records are written to");
    }

    static ConfigDef sourceConfig() {
        return sinkConfig()
                .define(INPUT, Type.STRING, Importance.HIGH, "The records, a JSON object a line")
                .define(TOPIC_PREFIX, Type.STRING, "", Importance.HIGH, "Put before the topic of each record");
    }
}
