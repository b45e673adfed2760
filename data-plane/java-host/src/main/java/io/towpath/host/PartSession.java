package io.towpath.host;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.metrics.Monitorable;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.storage.Converter;
import org.apache.kafka.connect.storage.HeaderConverter;
import org.apache.kafka.connect.transforms.Transformation;
import org.apache.kafka.connect.transforms.predicates.Predicate;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * A transformation, predicate or converter of one task: gets records, answers with what becomes of them. Records without an
 * offset are on their way to Kafka, the others come from there.
 */
final class PartSession implements Session {
    private static final Logger LOG = LoggerFactory.getLogger(PartSession.class);

    /** What is done with each record. */
    private interface Step {
        void process(SinkRecord record, List<SourceRecord> processed, ArrayNode tested);
    }

    private final RecordReader reader = RecordReader.keepingMapOrder();
    private final RecordWriter writer = new RecordWriter(null);

    @Override
    public void run(Connection connection, Start start) throws IOException, ReflectiveOperationException {
        String kind = start.message().path("kind").asText();
        Object part = Plugins.instance(start.plugin().pluginClass(), Object.class);
        Step step = step(kind, part, start.config());
        if (part instanceof Monitorable monitorable) {
            monitorable.withPluginMetrics(Start.metrics());
        }
        connection.send(Connection.message("started"));
        try {
            for (Connection.Frame frame = connection.read(); frame != null; frame = connection.read()) {
                answer(connection, step, frame, kind);
            }
        } finally {
            if (part instanceof AutoCloseable closeable) {
                Utils.closeQuietly(closeable, start.name());
            }
        }
    }

    private void answer(Connection connection, Step step, Connection.Frame frame, String kind) throws IOException {
        boolean isTest = kind.equals(Kind.PREDICATE.shown);
        List<SourceRecord> processed = new ArrayList<>();
        ObjectNode message = Connection.message("tested");
        ArrayNode tested = message.putArray("results");
        try {
            for (SinkRecord record : reader.read(frame.content())) {
                step.process(record, processed, tested);
            }
            if (isTest) {
                connection.send(message);
            } else {
                connection.sendRecords(writer.write(processed));
            }
        } catch (UnportableException e) {
            connection.send(Failure.ofLimit(e, "the worker"));
        } catch (Exception | Error e) {
            // The worker decides what becomes of the record, and says it.
            LOG.debug("a record could not be processed", e);
            connection.send(kind.equals(Kind.CONVERTER.shown) ? Failure.ofConverter(e) : Failure.ofStage(e));
        }
    }

    private static Step step(String kind, Object part, Map<String, String> config) {
        if (kind.equals(Kind.TRANSFORMATION.shown)) {
            return transform((Transformation<?>) part, config);
        }
        if (kind.equals(Kind.PREDICATE.shown)) {
            return test((Predicate<?>) part, config);
        }
        if (kind.equals(Kind.CONVERTER.shown)) {
            return convert((Converter) part, config);
        }
        return convertHeader((HeaderConverter) part, config);
    }

    @SuppressWarnings("unchecked") // A transformation takes whatever kind of record it is given.
    private static Step transform(Transformation<?> transformation, Map<String, String> config) {
        config.keySet().removeAll(List.of("predicate", "negate"));
        transformation.configure(config);
        return (record, processed, tested) -> {
            if (record.originalKafkaOffset() >= 0) {
                SinkRecord changed = ((Transformation<SinkRecord>) transformation).apply(record);
                if (changed != null) {
                    processed.add(source(changed));
                }
            } else {
                SourceRecord changed = ((Transformation<SourceRecord>) transformation).apply(source(record));
                if (changed != null) {
                    processed.add(changed);
                }
            }
        };
    }

    @SuppressWarnings("unchecked") // As for transformations.
    private static Step test(Predicate<?> predicate, Map<String, String> config) {
        predicate.configure(config);
        return (record, processed, tested) -> tested.add(
                record.originalKafkaOffset() >= 0
                        ? ((Predicate<SinkRecord>) predicate).test(record)
                        : ((Predicate<SourceRecord>) predicate).test(source(record)));
    }

    private static Step convert(Converter converter, Map<String, String> config) {
        boolean isKey = "key".equals(config.remove("converter.type"));
        converter.configure(config, isKey);
        return (record, processed, tested) -> {
            RecordHeaders headers = new RecordHeaders();
            record.headers().forEach(header -> headers.add(header.key(), (byte[]) header.value()));
            String topic = record.topic();
            if (record.originalKafkaOffset() >= 0) {
                processed.add(source(topic, converter.toConnectData(topic, headers, (byte[]) record.value())));
                return;
            }
            SourceRecord converted =
                    source(topic, bytes(converter.fromConnectData(topic, headers, record.valueSchema(), record.value())));
            headers.forEach(header -> converted.headers().add(header.key(), bytes(header.value())));
            processed.add(converted);
        };
    }

    /** The name of the header stands in for the record's key. */
    private static Step convertHeader(HeaderConverter converter, Map<String, String> config) {
        converter.configure(config);
        return (record, processed, tested) -> {
            String name = (String) record.key();
            SchemaAndValue converted = record.originalKafkaOffset() >= 0
                    ? converter.toConnectHeader(record.topic(), name, (byte[]) record.value())
                    : bytes(converter.fromConnectHeader(record.topic(), name, record.valueSchema(), record.value()));
            processed.add(source(record.topic(), converted));
        };
    }

    private static SchemaAndValue bytes(byte[] converted) {
        return new SchemaAndValue(null, converted);
    }

    private static SourceRecord source(String topic, SchemaAndValue converted) {
        return new SourceRecord(null, null, topic, converted.schema(), converted.value());
    }

    static SourceRecord source(SinkRecord record) {
        Integer partition = record.kafkaPartition() < 0 ? null : record.kafkaPartition();
        return new SourceRecord(
                null, null, record.topic(), partition, record.keySchema(), record.key(), record.valueSchema(),
                record.value(), record.timestamp(), record.headers());
    }
}
