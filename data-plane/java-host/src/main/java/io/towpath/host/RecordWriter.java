package io.towpath.host;

import java.math.BigDecimal;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collection;
import java.util.Collections;
import java.util.Date;
import java.util.HashMap;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.data.ConnectSchema;
import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.header.Header;
import org.apache.kafka.connect.source.SourceRecord;

/**
 * Source records as bytes. A schema is written before the first record that has it and is a number from then on, so that
 * most records carry values only.
 */
final class RecordWriter {
    /** For connectors that make a new schema for every record. */
    private static final int MAX_SCHEMAS = 4096;
    /** The worker reads no deeper values. */
    private static final int MAX_DEPTH = 100;

    private static final int FORGET_SCHEMAS = 1;
    private static final int HAS_HELD_NUMBERS = 2;

    /** How closely the worker's copy of a record has to match. */
    enum Fidelity {
        /** Kafka's converters would write the same for the copy as for the record. */
        EXACT,
        /** A subclass of `Date` may become a `Date`, and a `ByteBuffer` its remaining bytes. */
        NEAREST
    }

    /** Null if no record is ever held. */
    private final PipelineLink link;
    private final Output schemas = new Output();
    private final Output records = new Output();
    private final Output head = new Output();
    private final Map<Schema, Integer> byIdentity = new IdentityHashMap<>();
    private final Map<Schema, Integer> byContent = new HashMap<>();
    /** The number of fields with which each schema was sent, from schema 1. A `SchemaBuilder` can gain fields later. */
    private final List<Integer> fieldCounts = new ArrayList<>();
    /** The schemas whose definition is being written, to detect one that contains itself. */
    private final Set<Schema> defining = Collections.newSetFromMap(new IdentityHashMap<>());
    private int flags;
    private int newSchemas;
    private int count;
    /** The last batch failed, so the worker has not seen the schemas that were numbered for it. */
    private boolean isUnfinished;
    private boolean hasStaleSchema;
    private boolean needsExactBuffers;
    /** The part that is being written goes to `StringConverter`, which writes its `toString()`. */
    private boolean isPrinted;

    RecordWriter(PipelineLink link) {
        this.link = link;
    }

    /** @return the parts of a frame, valid until the next call. */
    ByteBuffer[] write(List<SourceRecord> batch) {
        begin();
        for (SourceRecord record : batch) {
            appendContent(record, Fidelity.NEAREST);
            endRecord(record, HeldRecords.NONE);
        }
        return finish();
    }

    void begin() {
        flags = link == null ? 0 : HAS_HELD_NUMBERS;
        if (isUnfinished || Math.max(byIdentity.size(), fieldCounts.size()) > MAX_SCHEMAS) {
            byIdentity.clear();
            byContent.clear();
            fieldCounts.clear();
            flags |= FORGET_SCHEMAS;
        }
        isUnfinished = true;
        newSchemas = 0;
        count = 0;
        schemas.take();
        records.take();
    }

    /** @return the parts of a frame, valid until the next one begins. */
    ByteBuffer[] finish() {
        isUnfinished = false;
        head.putByte(flags).putInt(newSchemas);
        return new ByteBuffer[] {head.take(), schemas.take(), ByteBuffer.allocate(4).putInt(count).flip(), records.take()};
    }

    /** Appends the result of a stage, or throws {@link UnportableException} and appends nothing. */
    void append(ConnectRecord<?> record, Fidelity fidelity) {
        appendContent(record, fidelity);
        endRecord(null, HeldRecords.NONE);
    }

    /** @return false, with nothing appended, if the worker would not get the record exactly. */
    boolean appendPolled(SourceRecord record) {
        try {
            appendContent(record, Fidelity.EXACT);
        } catch (UnportableException e) {
            return false;
        }
        endRecord(record, HeldRecords.NONE);
        return true;
    }

    /** Appends the placeholder of a record that stays in the JVM. */
    void appendHeld(ConnectRecord<?> record, long number) {
        writePlace(record);
        writeWithSchema(null, null);
        writeWithSchema(null, null);
        records.putInt(0);
        endRecord(null, number);
    }

    /** As {@link #appendHeld}, with what the worker needs for offsets, traces and dead letters. */
    void appendHeldPolled(SourceRecord record, long number) {
        needsExactBuffers = false;
        isPrinted = false;
        writePlace(record);
        if (link.sendsPolledValues()) {
            writeOrPrint(record.keySchema(), record.key());
            writeOrPrint(record.valueSchema(), record.value());
        } else {
            writeWithSchema(null, null);
            writeWithSchema(null, null);
        }
        records.putInt(record.headers().size());
        for (Header header : record.headers()) {
            records.putString(header.key());
            writeOrPrint(header.schema(), header.value());
        }
        endRecord(record, number);
    }

    private void writeOrPrint(Schema schema, Object value) {
        try {
            atomically(() -> writeWithSchema(schema, value));
        } catch (UnportableException e) {
            writeWithSchema(null, value == null ? null : value.toString());
        }
    }

    private void appendContent(ConnectRecord<?> record, Fidelity fidelity) {
        if (record.topic() == null) {
            throw new UnportableException("it has no topic");
        }
        boolean isExact = fidelity == Fidelity.EXACT;
        needsExactBuffers = isExact;
        atomically(() -> {
            writePlace(record);
            isPrinted = isExact && link.printsKeys();
            writeWithSchema(record.keySchema(), record.key());
            isPrinted = isExact && link.printsValues();
            writeWithSchema(record.valueSchema(), record.value());
            isPrinted = false;
            records.putInt(record.headers().size());
            for (Header header : record.headers()) {
                records.putString(header.key());
                writeWithSchema(header.schema(), header.value());
            }
        });
    }

    /** Writes all or nothing. Schemas that were defined on the way stay valid. */
    private void atomically(Runnable write) {
        int start = records.length();
        try {
            hasStaleSchema = false;
            write.run();
            if (hasStaleSchema) {
                // The schemas around the one that has changed are stale too.
                byIdentity.clear();
                byContent.clear();
                records.truncate(start);
                write.run();
            }
        } catch (RuntimeException e) {
            records.truncate(start);
            throw e instanceof UnportableException ? e : new UnportableException("it cannot be read (" + e + ")");
        }
    }

    private void writePlace(ConnectRecord<?> record) {
        records.putString(Objects.requireNonNullElse(record.topic(), ""));
        records.putInt(record.kafkaPartition() == null ? -1 : record.kafkaPartition());
        records.putLong(record.timestamp() == null ? Long.MIN_VALUE : record.timestamp());
    }

    /** @param polled null if the worker has the source partition and offset already. */
    private void endRecord(SourceRecord polled, long heldNumber) {
        writeOffset(polled == null ? null : polled.sourcePartition());
        writeOffset(polled == null ? null : polled.sourceOffset());
        if (link != null) {
            records.putLong(heldNumber);
        }
        count++;
    }

    private void writeOffset(Map<String, ?> offset) {
        if (offset == null) {
            records.putByte(Tag.NULL);
            return;
        }
        needsExactBuffers = false;
        records.putByte(Tag.MAP).putInt(offset.size());
        for (Map.Entry<?, ?> entry : offset.entrySet()) {
            write(records, entry.getKey(), 1);
            write(records, asStored(entry.getValue()), 1);
        }
    }

    /** Kafka Connect stores offsets as JSON, so the task reads bytes back as Base64, and a float as its decimal digits. */
    private static Object asStored(Object value) {
        if (value instanceof Float number) {
            return Double.valueOf(number.toString());
        }
        Object plain = value instanceof ByteBuffer buffer ? Utils.toArray(buffer) : value;
        return plain instanceof byte[] bytes ? Base64.getEncoder().encodeToString(bytes) : plain;
    }

    private void writeWithSchema(Schema schema, Object value) {
        records.putInt(numberOf(schema));
        write(records, value, 0);
    }

    /** @return 0 for none. */
    private int numberOf(Schema schema) {
        if (schema == null) {
            return 0;
        }
        Integer known = byIdentity.get(schema);
        if (known == null) {
            known = byContent.get(schema);
            if (known == null) {
                known = defineUnlessRecursive(schema);
                byContent.put(schema, known);
            }
            byIdentity.put(schema, known);
        }
        return known;
    }

    private int defineUnlessRecursive(Schema schema) {
        if (!defining.add(schema)) {
            throw new UnportableException("its schema is recursive");
        }
        try {
            return define(schema);
        } finally {
            defining.remove(schema);
        }
    }

    /** Those within it come first, so that each refers to what is known. */
    private int define(Schema schema) {
        Schema.Type type = schema.type();
        int[] inner = switch (type) {
            case STRUCT -> schema.fields().stream().mapToInt(field -> numberOf(field.schema())).toArray();
            case MAP -> new int[] {numberOf(schema.keySchema()), numberOf(schema.valueSchema())};
            case ARRAY -> new int[] {numberOf(schema.valueSchema())};
            default -> new int[0];
        };
        if (schema.defaultValue() != null) {
            // Defines the schemas of structs in the default before this definition begins.
            write(new Output(), schema.defaultValue(), 0);
        }
        checkDefinition(schema);
        int start = schemas.length();
        try {
            writeDefinition(schema, inner);
        } catch (RuntimeException e) {
            schemas.truncate(start);
            throw e;
        }
        newSchemas++;
        fieldCounts.add(inner.length);
        return fieldCounts.size();
    }

    /** The worker applies the checks of `SchemaBuilder`, which the constructor of `ConnectSchema` does not make. */
    private static void checkDefinition(Schema schema) {
        if (schema.defaultValue() != null) {
            ConnectSchema.validateValue(schema, schema.defaultValue());
        }
        if (schema.type() == Schema.Type.STRUCT) {
            Set<String> names = new HashSet<>();
            for (Field field : schema.fields()) {
                if (field.name().isEmpty() || !names.add(field.name())) {
                    throw new UnportableException("its schema has the empty or repeated field name \"" + field.name() + "\"");
                }
            }
        }
    }

    private void writeDefinition(Schema schema, int[] inner) {
        Schema.Type type = schema.type();
        schemas.putByte(type.ordinal()).putByte(schema.isOptional() ? 1 : 0);
        schemas.putOptionalString(schema.name());
        schemas.putOptionalString(schema.doc());
        Integer version = schema.version();
        schemas.putByte(version == null ? 0 : 1).putInt(version == null ? 0 : version);
        Map<String, String> parameters = schema.parameters() == null ? Map.of() : schema.parameters();
        schemas.putInt(parameters.size());
        parameters.forEach((name, value) -> schemas.putString(name).putString(value));
        write(schemas, schema.defaultValue(), 0);
        schemas.putInt(inner.length);
        for (int index = 0; index < inner.length; index++) {
            schemas.putInt(inner[index]);
            if (type == Schema.Type.STRUCT) {
                schemas.putString(schema.fields().get(index).name());
            }
        }
    }

    private void write(Output out, Object value, int depth) {
        if (depth > MAX_DEPTH) {
            throw new UnportableException("its values are nested more than " + MAX_DEPTH + " deep", true);
        }
        if (isPrinted && value != null && printsDifferently(value)) {
            throw new UnportableException("it has a value of class " + value.getClass().getName() + ", which prints itself");
        }
        if (value == null) {
            out.putByte(Tag.NULL);
        } else if (value instanceof String text) {
            out.putByte(Tag.STRING).putString(text);
        } else if (value instanceof Integer number) {
            out.putByte(Tag.INT32).putInt(number);
        } else if (value instanceof Long number) {
            out.putByte(Tag.INT64).putLong(number);
        } else if (value instanceof Struct struct) {
            writeStruct(out, struct, depth);
        } else if (value instanceof Boolean flag) {
            out.putByte(flag ? Tag.TRUE : Tag.FALSE);
        } else if (value instanceof Double number) {
            out.putByte(Tag.FLOAT64).putLong(Double.doubleToRawLongBits(number));
        } else if (value instanceof byte[] bytes) {
            out.putByte(Tag.BYTES).putBytes(bytes);
        } else if (value instanceof BigDecimal number) {
            out.putByte(Tag.DECIMAL).putInt(number.scale()).putBytes(number.unscaledValue().toByteArray());
        } else if (value instanceof Date date) {
            out.putByte(Tag.INSTANT).putLong(date.getTime());
        } else {
            writeRarer(out, value, depth);
        }
    }

    /** Whether `toString()` may differ from the text of the worker's copy, as for a JSON object that extends `HashMap`. */
    private static boolean printsDifferently(Object value) {
        Class<?> type = value.getClass();
        if (value instanceof Date) {
            return type != Date.class;
        }
        boolean isFromJdk = type.getClassLoader() == null;
        return isFromJdk ? value instanceof ByteBuffer : type != Struct.class;
    }

    private void writeRarer(Output out, Object value, int depth) {
        if (value instanceof Short number) {
            out.putByte(Tag.INT16).putShort(number);
        } else if (value instanceof Byte number) {
            out.putByte(Tag.INT8).putByte(number);
        } else if (value instanceof Float number) {
            out.putByte(Tag.FLOAT32).putInt(Float.floatToRawIntBits(number));
        } else if (value instanceof ByteBuffer buffer) {
            // JsonConverter writes the whole array, whatever the position and limit are.
            if (needsExactBuffers && out == records && buffer.hasArray() && buffer.remaining() != buffer.array().length) {
                throw new UnportableException("it has a ByteBuffer that covers a part of its array");
            }
            byte[] bytes = new byte[buffer.remaining()];
            buffer.duplicate().get(bytes);
            out.putByte(Tag.BYTES).putBytes(bytes);
        } else if (value instanceof Collection<?> elements) {
            out.putByte(Tag.ARRAY).putInt(elements.size());
            elements.forEach(element -> write(out, element, depth + 1));
        } else if (value instanceof Map<?, ?> map) {
            out.putByte(Tag.MAP).putInt(map.size());
            map.forEach((key, entry) -> {
                write(out, key, depth + 1);
                write(out, entry, depth + 1);
            });
        } else {
            throw new UnportableException("it has a value of class " + value.getClass().getName() + ", which is no Connect type");
        }
    }

    private void writeStruct(Output out, Struct struct, int depth) {
        int number = numberOf(struct.schema());
        List<Field> fields = struct.schema().fields();
        hasStaleSchema |= fields.size() != fieldCounts.get(number - 1);
        out.putByte(Tag.STRUCT).putInt(number);
        for (Field field : fields) {
            write(out, struct.getWithoutDefault(field.name()), depth + 1);
        }
    }
}
