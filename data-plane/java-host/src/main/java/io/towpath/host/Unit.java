package io.towpath.host;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.metrics.KafkaMetric;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.PluginMetrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The connector or task that a thread works for. Threads that a plugin starts inherit it. */
final class Unit implements AutoCloseable {
    private static final InheritableThreadLocal<Unit> CURRENT = new InheritableThreadLocal<>();
    private static final Set<Unit> RUNNING = ConcurrentHashMap.newKeySet();
    private static final Logger LOG = LoggerFactory.getLogger(Unit.class);
    /** Metrics of one unit beyond these are not reported. */
    private static final int MAX_METRICS = 1000;

    private final String connector;
    /** Null for the connector itself. */
    private final Integer task;
    private final Metrics metrics = new Metrics();
    private final PluginMetrics pluginMetrics;

    private Unit(String connector, Integer task) {
        this.connector = connector;
        this.task = task;
        this.pluginMetrics = new PluginMetricsImpl(
                metrics,
                task == null ? Map.of("connector", connector) : Map.of("connector", connector, "task", task.toString()));
    }

    static Unit enterConnector(Start start) {
        return new Unit(start.name(), null).enter();
    }

    /** A task's name is that of its connector, a dash and its number. */
    static Unit enterTask(Start start) {
        int dash = start.name().lastIndexOf('-');
        return new Unit(start.name().substring(0, dash), Integer.valueOf(start.name().substring(dash + 1))).enter();
    }

    private Unit enter() {
        CURRENT.set(this);
        RUNNING.add(this);
        return this;
    }

    PluginMetrics metrics() {
        return pluginMetrics;
    }

    /** Adds whom the current thread works for, if anyone. */
    static void label(ObjectNode line) {
        Unit unit = CURRENT.get();
        if (unit != null) {
            line.put("connector", unit.connector).put("task", unit.task);
        }
    }

    /** Runs the code of plugins, so it may block. */
    static ArrayNode measureAll() {
        ArrayNode all = Connection.MAPPER.createArrayNode();
        for (Unit unit : RUNNING) {
            unit.metrics.metrics().values().stream()
                    .filter(metric -> metric.metricName().tags().containsKey("connector"))
                    .limit(MAX_METRICS)
                    .forEach(metric -> measure(metric, all));
        }
        return all;
    }

    private static void measure(KafkaMetric metric, ArrayNode all) {
        MetricName name = metric.metricName();
        try {
            if (metric.metricValue() instanceof Number number) {
                double value = number.doubleValue();
                ObjectNode entry = all.addObject().put("name", name.name()).put("description", name.description());
                ObjectNode tags = entry.put("value", Double.isFinite(value) ? value : null).putObject("tags");
                name.tags().forEach((key, tag) -> tags.put(key, String.valueOf(tag)));
            }
        } catch (Exception | Error e) {
            LOG.debug("the metric {} could not be read", name, e);
        }
    }

    @Override
    public void close() {
        RUNNING.remove(this);
    }
}
