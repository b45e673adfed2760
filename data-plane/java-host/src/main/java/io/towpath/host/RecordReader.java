package io.towpath.host;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.ArrayList;
import java.util.Date;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.connect.data.ConnectSchema;
import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.header.ConnectHeaders;
import org.apache.kafka.connect.sink.SinkRecord;

/** Sink records from the bytes that the worker sends, with the schemas that came with earlier ones. */
final class RecordReader {
    private static final int FORGET_SCHEMAS = 1;
    private static final int HAS_HELD_NUMBERS = 2;
    private static final Schema.Type[] TYPES = Schema.Type.values();
    private static final TimestampType[] TIMESTAMP_TYPES = {
        TimestampType.NO_TIMESTAMP_TYPE, TimestampType.CREATE_TIME, TimestampType.LOG_APPEND_TIME
    };
    /** Some plugins compare schemas with these constants by identity. */
    private static final List<Schema> CONSTANTS = List.of(
            Schema.INT8_SCHEMA, Schema.INT16_SCHEMA, Schema.INT32_SCHEMA, Schema.INT64_SCHEMA, Schema.FLOAT32_SCHEMA,
            Schema.FLOAT64_SCHEMA, Schema.BOOLEAN_SCHEMA, Schema.STRING_SCHEMA, Schema.BYTES_SCHEMA,
            Schema.OPTIONAL_INT8_SCHEMA, Schema.OPTIONAL_INT16_SCHEMA, Schema.OPTIONAL_INT32_SCHEMA,
            Schema.OPTIONAL_INT64_SCHEMA, Schema.OPTIONAL_FLOAT32_SCHEMA, Schema.OPTIONAL_FLOAT64_SCHEMA,
            Schema.OPTIONAL_BOOLEAN_SCHEMA, Schema.OPTIONAL_STRING_SCHEMA, Schema.OPTIONAL_BYTES_SCHEMA);

    /**
     * A record of a frame.
     *
     * @param heldNumber the record in {@link HeldRecords} that this one stands for, if any
     * @param invalid set if a struct in the record does not match its schema
     */
    record Entry(SinkRecord record, long heldNumber, DataException invalid) {
        SinkRecord validRecord() {
            if (invalid != null) {
                throw invalid;
            }
            return record;
        }
    }

    /** The schema of number 1 is the first. */
    private final List<Schema> schemas = new ArrayList<>();
    /** Otherwise maps are in hash order, as a sink gets them from Kafka's converters. */
    private boolean keepsMapOrder;
    /** Of the record that is being read. */
    private DataException invalid;

    static RecordReader keepingMapOrder() {
        RecordReader reader = new RecordReader();
        reader.keepsMapOrder = true;
        return reader;
    }

    void setKeepsMapOrder(boolean keepsMapOrder) {
        this.keepsMapOrder = keepsMapOrder;
    }

    List<SinkRecord> read(byte[] frame) {
        return readEntries(frame).stream().map(Entry::validRecord).toList();
    }

    List<Entry> readEntries(byte[] frame) {
        Input in = new Input(frame);
        int flags = in.getByte();
        if ((flags & FORGET_SCHEMAS) != 0) {
            schemas.clear();
        }
        for (int left = in.getInt(); left > 0; left--) {
            Schema schema = readSchema(in);
            int constant = CONSTANTS.indexOf(schema);
            schemas.add(constant < 0 ? schema : CONSTANTS.get(constant));
        }
        int count = in.getInt();
        List<Entry> entries = new ArrayList<>(count);
        for (int index = 0; index < count; index++) {
            invalid = null;
            SinkRecord record = readRecord(in);
            entries.add(new Entry(record, (flags & HAS_HELD_NUMBERS) != 0 ? in.getLong() : HeldRecords.NONE, invalid));
        }
        return entries;
    }

    private SinkRecord readRecord(Input in) {
        String topic = in.getString();
        int partition = in.getInt();
        long timestamp = in.getLong();
        Schema keySchema = schema(in.getInt());
        Object key = readValue(in);
        Schema valueSchema = schema(in.getInt());
        Object value = readValue(in);
        ConnectHeaders headers = new ConnectHeaders();
        for (int left = in.getInt(); left > 0; left--) {
            String name = in.getString();
            Schema schema = schema(in.getInt());
            headers.add(name, readValue(in), schema);
        }
        String originalTopic = in.getString();
        int originalPartition = in.getInt();
        long offset = in.getLong();
        TimestampType timestampType = TIMESTAMP_TYPES[in.getByte()];
        return new SinkRecord(
                topic, partition, keySchema, key, valueSchema, value, offset,
                timestamp == Long.MIN_VALUE ? null : timestamp, timestampType, headers,
                originalTopic, originalPartition, offset);
    }

    private Schema schema(int number) {
        return number == 0 ? null : schemas.get(number - 1);
    }

    private Schema readSchema(Input in) {
        Schema.Type type = TYPES[in.getByte()];
        boolean optional = in.getByte() != 0;
        String name = in.getOptionalString();
        String doc = in.getOptionalString();
        boolean hasVersion = in.getByte() != 0;
        int version = in.getInt();
        // The symbols of an Avro enum are in the order of the parameters.
        Map<String, String> parameters = new LinkedHashMap<>();
        for (int left = in.getInt(); left > 0; left--) {
            parameters.put(in.getString(), in.getString());
        }
        Object defaultValue = readValue(in);
        int inner = in.getInt();
        List<Field> fields = new ArrayList<>();
        Schema keySchema = null;
        Schema valueSchema = null;
        switch (type) {
            case ARRAY -> valueSchema = schema(in.getInt());
            case MAP -> {
                keySchema = schema(in.getInt());
                valueSchema = schema(in.getInt());
            }
            default -> {
                for (int index = 0; index < inner; index++) {
                    Schema schema = schema(in.getInt());
                    fields.add(new Field(in.getString(), index, schema));
                }
            }
        }
        return new ConnectSchema(
                type, optional, defaultValue, name, hasVersion ? version : null, doc,
                parameters.isEmpty() ? null : parameters, type == Schema.Type.STRUCT ? fields : null, keySchema, valueSchema);
    }

    private Object readValue(Input in) {
        byte tag = in.getByte();
        return switch (tag) {
            case Tag.NULL -> null;
            case Tag.INT8 -> in.getByte();
            case Tag.INT16 -> in.getShort();
            case Tag.INT32 -> in.getInt();
            case Tag.INT64 -> in.getLong();
            case Tag.FLOAT32 -> Float.intBitsToFloat(in.getInt());
            case Tag.FLOAT64 -> Double.longBitsToDouble(in.getLong());
            case Tag.FALSE -> false;
            case Tag.TRUE -> true;
            case Tag.STRING -> in.getString();
            case Tag.BYTES -> in.getBytes();
            case Tag.ARRAY -> readArray(in);
            case Tag.MAP -> readMap(in);
            case Tag.STRUCT -> readStruct(in);
            case Tag.DECIMAL -> {
                int scale = in.getInt();
                yield new BigDecimal(new BigInteger(in.getBytes()), scale);
            }
            case Tag.INSTANT -> new Date(in.getLong());
            default -> throw new IllegalArgumentException("no value begins with the tag " + tag);
        };
    }

    private List<Object> readArray(Input in) {
        int count = in.getInt();
        List<Object> elements = new ArrayList<>(count);
        for (int index = 0; index < count; index++) {
            elements.add(readValue(in));
        }
        return elements;
    }

    private Map<Object, Object> readMap(Input in) {
        Map<Object, Object> map = keepsMapOrder ? new LinkedHashMap<>() : new HashMap<>();
        for (int left = in.getInt(); left > 0; left--) {
            Object key = readValue(in);
            map.put(key, readValue(in));
        }
        return map;
    }

    private Struct readStruct(Input in) {
        Struct struct = new Struct(schema(in.getInt()));
        for (Field field : struct.schema().fields()) {
            Object value = readValue(in);
            try {
                if (value != null) {
                    struct.put(field, value);
                }
            } catch (DataException e) {
                // The rest of the frame is still read, since only this record is bad.
                invalid = invalid == null ? e : invalid;
            }
        }
        return struct;
    }
}
