package io.towpath.host;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.errors.SerializationException;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.errors.RetriableException;

/** What a plugin has thrown, as the worker is told. */
final class Failure {
    private static final int MAX_CAUSES = 16;
    /** More than a dead letter takes, so that the worker masks secrets before its own cut. */
    private static final int MAX_STACK_CHARS = 16_000;

    private Failure() {}

    static ObjectNode of(Throwable thrown) {
        ObjectNode message = Connection.message("error");
        message.put("kind", kind(thrown));
        ArrayNode causes = message.putArray("causes");
        Throwable next = thrown;
        while (next != null && causes.size() < MAX_CAUSES) {
            ObjectNode cause = causes.addObject();
            cause.put("class", next.getClass().getName());
            cause.put("message", next.getMessage());
            if (next.getStackTrace().length > 0) {
                cause.put("at", next.getStackTrace()[0].toString());
            }
            next = next.getCause();
        }
        StringWriter stack = new StringWriter();
        thrown.printStackTrace(new PrintWriter(stack));
        // By code points, because half of a surrogate pair is not valid in JSON.
        int[] kept = stack.toString().codePoints().limit(MAX_STACK_CHARS).toArray();
        return message.put("stack", new String(kept, 0, kept.length));
    }

    /** What a sink task has thrown from a call that Kafka Connect does not repeat. */
    static ObjectNode fatal(Throwable thrown) {
        ObjectNode message = of(thrown);
        return message.put("fails_task", message.path("kind").asText().equals("retriable"));
    }

    /**
     * What a transform, predicate or converter has thrown for a record. Any exception is the record's fault, as in Kafka
     * Connect. An `Error` or a missing class is not: it gets the kind `config`, which `errors.tolerance` never skips.
     */
    static ObjectNode ofStage(Throwable thrown) {
        ObjectNode message = of(thrown);
        if (thrown instanceof Error || thrown instanceof StagePlugins.StartException || hasLinkageError(thrown)) {
            return message.put("kind", "config");
        }
        return thrown instanceof ConfigException ? message.put("kind", "data") : message;
    }

    /** Like {@link #ofStage}, but the record is not at fault if the converter's service is down or rejects it. */
    static ObjectNode ofConverter(Throwable thrown) {
        ObjectNode message = ofStage(thrown);
        List<Throwable> causes =
                Stream.iterate(thrown, Objects::nonNull, Throwable::getCause).limit(MAX_CAUSES).toList();
        if (message.path("kind").asText().equals("config") || causes.stream().anyMatch(ServiceErrors::isRejection)) {
            return message.put("kind", "config");
        }
        if (causes.stream().anyMatch(ServiceErrors::isOutage)) {
            message.put("kind", "retriable").put("is_outage", true);
        }
        return message;
    }

    /** A record cannot leave the JVM. If its successors will be alike, the task fails instead of skipping them all. */
    static ObjectNode ofLimit(UnportableException limit, String receiver) {
        ObjectNode message = Connection.message("error").put("kind", limit.isRecordSpecific ? "data" : "config");
        message.putArray("causes").addObject()
                .put("class", (limit.isRecordSpecific ? DataException.class : ConfigException.class).getName())
                .put("message", "the record cannot be passed from Java to " + receiver + ": " + limit.getMessage()
                        + ". Only Java plugins and Kafka's own transforms and converters can take such a record; use one "
                        + "of those, or convert the record with a Java transform first");
        return message;
    }

    private static boolean hasLinkageError(Throwable thrown) {
        Throwable next = thrown;
        for (int depth = 0; next != null && depth < MAX_CAUSES; depth++, next = next.getCause()) {
            if (next instanceof LinkageError) {
                return true;
            }
        }
        return false;
    }

    private static String kind(Throwable thrown) {
        if (thrown instanceof RetriableException || thrown instanceof org.apache.kafka.common.errors.RetriableException) {
            return "retriable";
        }
        if (thrown instanceof ConfigException) {
            return "config";
        }
        if (thrown instanceof DataException || thrown instanceof SerializationException) {
            return "data";
        }
        return "external";
    }
}
