package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.BiConsumer;
import java.util.function.Supplier;
import org.apache.kafka.common.metrics.Monitorable;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.connect.runtime.isolation.PluginDesc;
import org.apache.kafka.connect.runtime.isolation.PluginType;

/** Creates and closes the transforms, predicates and converters of one task. */
final class StagePlugins implements AutoCloseable {
    /** A plugin cannot be created or refuses its configuration. */
    static final class StartException extends Exception {
        private static final long serialVersionUID = 1;

        /** The configuration key that names the plugin. */
        final String key;

        StartException(String key, Throwable cause) {
            super("the plugin that `" + key + "` names cannot be configured", cause);
            this.key = key;
        }
    }

    private final Plugins plugins;
    /** The class loader of the connector; null if the connector is native. */
    private final ClassLoader connectorLoader;
    private final List<AutoCloseable> started = new ArrayList<>();

    StagePlugins(Plugins plugins, PluginDesc<?> named) {
        this.plugins = plugins;
        boolean isConnector = named.type() == PluginType.SOURCE || named.type() == PluginType.SINK;
        this.connectorLoader = isConnector ? named.loader() : null;
    }

    <T> T start(JsonNode spec, Class<T> kind, BiConsumer<T, Map<String, String>> configure) throws StartException {
        Thread thread = Thread.currentThread();
        ClassLoader previous = thread.getContextClassLoader();
        try {
            Class<?> type = find(spec);
            thread.setContextClassLoader(type.getClassLoader());
            JdbcDrivers.register(type.getClassLoader());
            T plugin = Plugins.instance(type, kind);
            if (plugin instanceof AutoCloseable closeable) {
                started.add(closeable);
            }
            configure.accept(plugin, Start.config(spec.path("config")));
            if (plugin instanceof Monitorable monitorable) {
                monitorable.withPluginMetrics(Start.metrics());
            }
            return plugin;
        } catch (Exception | Error e) {
            throw new StartException(spec.path("key").asText(), e);
        } finally {
            thread.setContextClassLoader(previous);
        }
    }

    /** A plugin without a version is one of Kafka's own classes. */
    private Class<?> find(JsonNode spec) throws ClassNotFoundException {
        String name = spec.path("class").asText();
        if (!spec.hasNonNull("version")) {
            return Class.forName(name, false, StagePlugins.class.getClassLoader());
        }
        String version = spec.path("version").asText();
        return plugins.findIn(connectorLoader, name)
                .filter(own -> !spec.path("is_pinned").asBoolean() || own.version().equals(version))
                .orElseGet(() -> plugins.find(name, version))
                .pluginClass();
    }

    /** Calls a plugin with its own class loader as the thread's, where plugins look for classes. */
    static <T> T call(Object plugin, Supplier<T> call) {
        Thread thread = Thread.currentThread();
        ClassLoader previous = thread.getContextClassLoader();
        thread.setContextClassLoader(plugin.getClass().getClassLoader());
        try {
            return call.get();
        } finally {
            thread.setContextClassLoader(previous);
        }
    }

    @Override
    public void close() {
        for (AutoCloseable plugin : started) {
            Thread.currentThread().setContextClassLoader(plugin.getClass().getClassLoader());
            Utils.closeQuietly(plugin, plugin.getClass().getName());
        }
    }
}
