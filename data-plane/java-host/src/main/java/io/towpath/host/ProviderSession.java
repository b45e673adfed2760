package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.util.HashSet;
import java.util.Set;
import org.apache.kafka.common.config.ConfigData;
import org.apache.kafka.common.config.provider.ConfigProvider;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** A config provider of the worker's file: says the values of keys. */
final class ProviderSession implements Session {
    private static final Logger LOG = LoggerFactory.getLogger(ProviderSession.class);

    @Override
    public void run(Connection connection, Start start) throws IOException, ReflectiveOperationException {
        try (ConfigProvider provider = Plugins.instance(start.plugin().pluginClass(), ConfigProvider.class)) {
            provider.configure(start.config());
            connection.send(Connection.message("started"));
            for (Connection.Frame frame = connection.read(); frame != null; frame = connection.read()) {
                connection.send(answer(provider, frame.json()));
            }
        }
    }

    private static ObjectNode answer(ConfigProvider provider, JsonNode question) {
        Set<String> keys = new HashSet<>();
        question.path("keys").forEach(key -> keys.add(key.asText()));
        try {
            ObjectNode answer = Connection.message("values");
            ConfigData data = provider.get(question.path("path").asText(), keys);
            answer.set("values", Start.json(data.data()));
            // Kafka ignores a negative TTL too.
            if (data.ttl() != null && data.ttl() >= 0) {
                answer.put("ttl_ms", data.ttl());
            }
            return answer;
        } catch (Exception | LinkageError e) {
            LOG.warn("a config provider has no answer", e);
            return Failure.of(e);
        }
    }
}
