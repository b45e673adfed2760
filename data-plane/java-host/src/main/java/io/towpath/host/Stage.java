package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Locale;
import java.util.function.UnaryOperator;
import org.apache.kafka.common.Configurable;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.storage.Converter;
import org.apache.kafka.connect.storage.HeaderConverter;
import org.apache.kafka.connect.transforms.Transformation;
import org.apache.kafka.connect.transforms.predicates.Predicate;

/** One stage of a task's pipeline: a converter, or a transform with its predicate. */
final class Stage<R extends ConnectRecord<R>> {
    /** Where a stage runs. */
    enum Placement {
        JVM,
        /** In the worker, but Kafka's own class runs here for a record that cannot be sent there. */
        FALLBACK,
        WORKER
    }

    final Placement placement;
    private final JsonNode spec;
    private final StagePlugins plugins;
    private final boolean isSource;
    /** Null until the stage is started; a fallback may never be. */
    private UnaryOperator<R> operation;

    Stage(JsonNode spec, StagePlugins plugins, boolean isSource) {
        this.placement = Placement.valueOf(spec.path("placement").asText().toUpperCase(Locale.ROOT));
        this.spec = spec;
        this.plugins = plugins;
        this.isSource = isSource;
    }

    String className() {
        return spec.path("plugin").path("class").asText();
    }

    boolean isConverter() {
        return spec.path("role").asText().endsWith("_converter");
    }

    void start() throws StagePlugins.StartException {
        if (operation == null) {
            operation = switch (spec.path("role").asText()) {
                case "key_converter" -> converter(true);
                case "value_converter" -> converter(false);
                case "header_converter" -> headerConverter();
                default -> transform();
            };
        }
    }

    /** @return null if the record is dropped. */
    R apply(R record) throws StagePlugins.StartException {
        start();
        return operation.apply(record);
    }

    private UnaryOperator<R> converter(boolean isKey) throws StagePlugins.StartException {
        Converter converter = plugins.start(spec.path("plugin"), Converter.class, (plugin, config) -> {
            config.remove("converter.type");
            plugin.configure(config, isKey);
        });
        return record -> StagePlugins.call(converter, () -> isSource
                ? Conversions.serialize(converter, isKey, record)
                : Conversions.deserialize(converter, isKey, record));
    }

    private UnaryOperator<R> headerConverter() throws StagePlugins.StartException {
        HeaderConverter converter = plugins.start(spec.path("plugin"), HeaderConverter.class, (plugin, config) -> {
            config.put("converter.type", "header");
            plugin.configure(config);
        });
        return record -> record.headers().isEmpty() ? record : StagePlugins.call(converter, () -> isSource
                ? Conversions.serializeHeaders(converter, record)
                : Conversions.deserializeHeaders(converter, record));
    }

    @SuppressWarnings("unchecked") // Transforms and predicates accept whichever kind of record they are given.
    private UnaryOperator<R> transform() throws StagePlugins.StartException {
        Transformation<R> transformation =
                plugins.start(spec.path("plugin"), Transformation.class, (plugin, config) -> {
                    config.keySet().removeAll(List.of("predicate", "negate"));
                    plugin.configure(config);
                });
        UnaryOperator<R> always = record -> StagePlugins.call(transformation, () -> transformation.apply(record));
        if (!spec.hasNonNull("predicate")) {
            return always;
        }
        Predicate<R> predicate = plugins.start(spec.path("predicate"), Predicate.class, Configurable::configure);
        boolean negate = spec.path("negate").asBoolean();
        return record ->
                StagePlugins.call(predicate, () -> predicate.test(record)) == negate ? record : always.apply(record);
    }
}
