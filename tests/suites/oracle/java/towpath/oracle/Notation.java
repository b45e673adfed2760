package towpath.oracle;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.BigIntegerNode;
import com.fasterxml.jackson.databind.node.BooleanNode;
import com.fasterxml.jackson.databind.node.DoubleNode;
import com.fasterxml.jackson.databind.node.FloatNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.LongNode;
import com.fasterxml.jackson.databind.node.NullNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Date;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;

/**
 * Schemas and values as JSON, the same as in tests/oracle/src/notation.rs.
 *
 * <p>A schema is "int32", "int32?" if it is optional, or an object with its attributes. A value is written plainly where
 * its schema says what it is; without a schema, whole numbers are Long and others Double. Whatever else it is has its
 * type before it: {"$int8": 5}, {"$bytes": "AQI="}, {"$decimal": "1.50"}, {"$date": 0}.
 */
final class Notation {
    private static final JsonNodeFactory JSON = JsonNodeFactory.instance;

    private Notation() {}

    static Schema readSchema(JsonNode json) {
        if (json == null || json.isNull()) return null;
        if (json.isTextual()) {
            String text = json.textValue();
            boolean optional = text.endsWith("?");
            SchemaBuilder plain = new SchemaBuilder(type(optional ? text.substring(0, text.length() - 1) : text));
            return (optional ? plain.optional() : plain).build();
        }
        SchemaBuilder builder = switch (json.get("type").textValue()) {
            case "array" -> SchemaBuilder.array(readSchema(json.get("values")));
            case "map" -> SchemaBuilder.map(readSchema(json.get("keys")), readSchema(json.get("values")));
            default -> new SchemaBuilder(type(json.get("type").textValue()));
        };
        for (JsonNode field : json.path("fields")) builder.field(field.get(0).textValue(), readSchema(field.get(1)));
        if (json.path("optional").asBoolean()) builder.optional();
        if (json.has("name")) builder.name(json.get("name").textValue());
        if (json.has("version")) builder.version(json.get("version").intValue());
        if (json.has("doc")) builder.doc(json.get("doc").textValue());
        json.path("parameters").properties().forEach(entry -> builder.parameter(entry.getKey(), entry.getValue().textValue()));
        if (json.has("default")) builder.defaultValue(readValue(builder, json.get("default")));
        return builder.build();
    }

    private static Schema.Type type(String name) {
        return Schema.Type.valueOf(name.toUpperCase(Locale.ROOT));
    }

    static Object readValue(Schema schema, JsonNode json) {
        if (json == null || json.isNull()) return null;
        if (json.isBoolean()) return json.booleanValue();
        if (json.isTextual()) return json.textValue();
        if (json.isNumber()) {
            String type = schema == null || !schema.type().isPrimitive()
                    ? (json.isIntegralNumber() ? "$int64" : "$float64")
                    : "$" + schema.type().getName();
            return readTagged(type, json);
        }
        if (json.isArray()) {
            List<Object> list = new ArrayList<>();
            for (JsonNode element : json) list.add(readValue(elements(schema), element));
            return list;
        }
        String first = json.isEmpty() ? "" : json.fieldNames().next();
        if (first.equals("$struct")) return readStruct(readSchema(json.get("schema")), json.get(first));
        if (first.equals("$map")) return readPairs(schema, json.get(first));
        if (first.startsWith("$")) return readTagged(first, json.get(first));
        if (schema != null && schema.type() == Schema.Type.STRUCT) return readStruct(schema, json);
        Map<String, Object> map = new HashMap<>();
        json.properties().forEach(entry -> map.put(entry.getKey(), readValue(elements(schema), entry.getValue())));
        return map;
    }

    private static Object readTagged(String tag, JsonNode json) {
        return switch (tag) {
            case "$int8" -> (byte) json.asInt();
            case "$int16" -> (short) json.asInt();
            case "$int32" -> json.asInt();
            case "$int64" -> json.asLong();
            case "$float32" -> Float.parseFloat(json.asText());
            case "$float64" -> Double.parseDouble(json.asText());
            case "$bytes" -> Base64.getDecoder().decode(json.textValue());
            case "$decimal" -> new BigDecimal(json.textValue());
            case "$date" -> new Date(json.longValue());
            default -> throw new IllegalArgumentException("no value: " + tag + " " + json);
        };
    }

    /** A field that is not named is not set. */
    private static Struct readStruct(Schema schema, JsonNode json) {
        Struct struct = new Struct(schema);
        json.properties().forEach(entry -> {
            Field field = schema.field(entry.getKey());
            struct.put(field, readValue(field.schema(), entry.getValue()));
        });
        return struct;
    }

    private static Map<Object, Object> readPairs(Schema schema, JsonNode json) {
        Map<Object, Object> map = new HashMap<>();
        for (JsonNode pair : json) {
            map.put(readValue(keys(schema), pair.get(0)), readValue(elements(schema), pair.get(1)));
        }
        return map;
    }

    private static Schema elements(Schema schema) {
        boolean has = schema != null && (schema.type() == Schema.Type.ARRAY || schema.type() == Schema.Type.MAP);
        return has ? schema.valueSchema() : null;
    }

    private static Schema keys(Schema schema) {
        return schema != null && schema.type() == Schema.Type.MAP ? schema.keySchema() : null;
    }

    static JsonNode writeSchema(Schema schema) {
        if (schema == null) return NullNode.instance;
        String type = schema.type().getName();
        boolean hasParameters = schema.parameters() != null && !schema.parameters().isEmpty();
        boolean isPlain = schema.type().isPrimitive() && schema.name() == null && schema.version() == null
                && schema.doc() == null && schema.defaultValue() == null && !hasParameters;
        if (isPlain) return TextNode.valueOf(schema.isOptional() ? type + "?" : type);
        ObjectNode json = JSON.objectNode().put("type", type);
        if (schema.isOptional()) json.put("optional", true);
        if (schema.name() != null) json.put("name", schema.name());
        if (schema.version() != null) json.put("version", schema.version());
        if (schema.doc() != null) json.put("doc", schema.doc());
        if (hasParameters) schema.parameters().forEach(json.putObject("parameters")::put);
        if (schema.defaultValue() != null) json.set("default", writeValue(schema, schema.defaultValue()));
        switch (schema.type()) {
            case STRUCT -> {
                ArrayNode fields = json.putArray("fields");
                for (Field field : schema.fields()) fields.addArray().add(field.name()).add(writeSchema(field.schema()));
            }
            case MAP -> json.<ObjectNode>set("keys", writeSchema(schema.keySchema())).set("values", writeSchema(schema.valueSchema()));
            case ARRAY -> json.set("values", writeSchema(schema.valueSchema()));
            default -> { }
        }
        return json;
    }

    static JsonNode writeValue(Schema schema, Object value) {
        if (value == null) return NullNode.instance;
        if (value instanceof Boolean flag) return BooleanNode.valueOf(flag);
        if (value instanceof String text) return TextNode.valueOf(text);
        if (value instanceof Number number) return writeNumber(schema, number);
        if (value instanceof byte[] bytes) return tagged("$bytes", TextNode.valueOf(Base64.getEncoder().encodeToString(bytes)));
        if (value instanceof ByteBuffer buffer) {
            byte[] bytes = new byte[buffer.remaining()];
            buffer.duplicate().get(bytes);
            return writeValue(schema, bytes);
        }
        if (value instanceof Date date) return tagged("$date", LongNode.valueOf(date.getTime()));
        if (value instanceof List<?> list) {
            ArrayNode json = JSON.arrayNode();
            for (Object element : list) json.add(writeValue(elements(schema), element));
            return json;
        }
        if (value instanceof Map<?, ?> map) return writeMap(schema, map);
        if (value instanceof Struct struct) return writeStruct(schema, struct);
        return tagged("$java", TextNode.valueOf(value.getClass().getName() + " " + value));
    }

    private static JsonNode writeNumber(Schema schema, Number number) {
        if (number instanceof BigDecimal decimal) return tagged("$decimal", TextNode.valueOf(decimal.toString()));
        if (number instanceof BigInteger integer) return tagged("$integer", BigIntegerNode.valueOf(integer));
        boolean isFloat = number instanceof Float || number instanceof Double;
        if (isFloat && !Double.isFinite(number.doubleValue())) return tagged(tag(number), TextNode.valueOf(number.toString()));
        JsonNode plain = number instanceof Float ? FloatNode.valueOf(number.floatValue())
                : isFloat ? DoubleNode.valueOf(number.doubleValue())
                : LongNode.valueOf(number.longValue());
        String expected = schema == null || !schema.type().isPrimitive()
                ? (isFloat ? "$float64" : "$int64")
                : "$" + schema.type().getName();
        return expected.equals(tag(number)) ? plain : tagged(tag(number), plain);
    }

    private static String tag(Number number) {
        if (number instanceof Byte) return "$int8";
        if (number instanceof Short) return "$int16";
        if (number instanceof Integer) return "$int32";
        if (number instanceof Long) return "$int64";
        return number instanceof Float ? "$float32" : "$float64";
    }

    private static JsonNode writeMap(Schema schema, Map<?, ?> map) {
        boolean isObject = map.keySet().stream().allMatch(key -> key instanceof String text && !text.startsWith("$"));
        ObjectNode json = JSON.objectNode();
        if (isObject) {
            map.forEach((key, value) -> json.set((String) key, writeValue(elements(schema), value)));
            return json;
        }
        ArrayNode pairs = JSON.arrayNode();
        map.forEach((key, value) -> pairs.addArray().add(writeValue(keys(schema), key)).add(writeValue(elements(schema), value)));
        return tagged("$map", pairs);
    }

    private static JsonNode writeStruct(Schema schema, Struct struct) {
        ObjectNode fields = JSON.objectNode();
        for (Field field : struct.schema().fields()) {
            fields.set(field.name(), writeValue(field.schema(), struct.getWithoutDefault(field.name())));
        }
        if (struct.schema().equals(schema)) return fields;
        return JSON.objectNode().<ObjectNode>set("$struct", fields).set("schema", writeSchema(struct.schema()));
    }

    private static JsonNode tagged(String tag, JsonNode json) {
        return JSON.objectNode().set(tag, json);
    }
}
