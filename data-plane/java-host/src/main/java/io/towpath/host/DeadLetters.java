package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.header.Header;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.storage.SimpleHeaderConverter;

/**
 * The records that a sink task reports. Each has a future that completes when Kafka has its dead letter. The
 * worker is asked to flush only when the task looks at a future, so other tasks never wait for Kafka.
 */
final class DeadLetters {
    private final TaskConsumer consumer;
    private final boolean canFlush;
    /** Held while a report is numbered and sent, so that the worker counts the reports in the same order. */
    private final Object reporting = new Object();
    private long reported;
    private JsonConverter json;

    /** How many reports have their dead letters in Kafka. This and the following fields are guarded by `this`. */
    private long flushed;
    private boolean isFlushing;
    /** Why no further dead letter will be written, or null. */
    private String failure;

    DeadLetters(TaskConsumer consumer, Start start) {
        this.consumer = consumer;
        this.canFlush = start.message().path("flushes_reports").asBoolean();
    }

    Future<Void> report(SinkRecord record, Throwable error) {
        ObjectNode message = Connection.message("report");
        message.put("topic", record.originalTopic());
        message.put("partition", record.originalKafkaPartition() == null ? -1 : record.originalKafkaPartition());
        message.put("offset", record.originalKafkaOffset());
        message.set("error", Failure.of(error));

        synchronized (reporting) {
            consumer.send(message.set("record", content(record)));
            reported++;
            return canFlush ? new Written(reported) : CompletableFuture.completedFuture(null);
        }
    }

    /** Serializes a record for the case that the worker does not have the consumed one. */
    private ObjectNode content(SinkRecord record) {
        ObjectNode content = Connection.MAPPER.createObjectNode();
        content.put("key", bytes(record.keySchema(), record.key()));
        content.put("value", bytes(record.valueSchema(), record.value()));
        content.put("timestamp", record.timestamp());

        ArrayNode headers = content.putArray("headers");
        SimpleHeaderConverter converter = new SimpleHeaderConverter();
        for (Header header : record.headers()) {
            byte[] value = converter.fromConnectHeader(record.topic(), header.key(), header.schema(), header.value());
            headers.addArray().add(header.key()).add(value);
        }
        return content;
    }

    private byte[] bytes(Schema schema, Object value) {
        if (value == null || value instanceof byte[]) {
            return (byte[]) value;
        }
        if (value instanceof String text) {
            return text.getBytes(StandardCharsets.UTF_8);
        }

        if (json == null) {
            json = new JsonConverter();
            json.configure(Map.of("schemas.enable", false), false);
        }
        try {
            return json.fromConnectData("", schema, value);
        } catch (RuntimeException e) {
            // A record is often reported because its value does not match its schema.
            return value.toString().getBytes(StandardCharsets.UTF_8);
        }
    }

    /** Returns whether the message is the worker's response to a flush. */
    synchronized boolean accept(JsonNode message) {
        if (!message.path("type").asText().equals("reports_flushed")) {
            return false;
        }

        flushed = message.path("count").asLong();
        failure = message.path("failure").textValue();
        isFlushing = false;
        notifyAll();
        return true;
    }

    /** Fails the pending futures, because the connection to the worker has ended. */
    synchronized void end() {
        if (failure == null) {
            failure = "the worker has stopped this task";
        }
        notifyAll();
    }

    private synchronized boolean isSettled(long number) {
        return number <= flushed || failure != null;
    }

    private void requestFlush(long number) {
        synchronized (this) {
            if (isFlushing || isSettled(number)) {
                return;
            }
            isFlushing = true;
        }

        // Without the lock, which the thread that reads the worker's messages needs.
        try {
            consumer.send(Connection.message("flush_reports"));
        } catch (ConnectException e) {
            end();
        }
    }

    /** Waits for the response to the flush in progress, if there is one. */
    private synchronized void awaitFlush(long number, long nanos) throws InterruptedException {
        if (isFlushing && !isSettled(number)) {
            TimeUnit.NANOSECONDS.timedWait(this, nanos);
        }
    }

    private synchronized void checkWritten(long number) throws ExecutionException {
        if (number > flushed) {
            throw new ExecutionException(new ConnectException(failure));
        }
    }

    private final class Written implements Future<Void> {
        /** The report's number, counted from 1. */
        private final long number;

        Written(long number) {
            this.number = number;
        }

        @Override
        public boolean cancel(boolean mayInterruptIfRunning) {
            return false;
        }

        @Override
        public boolean isCancelled() {
            return false;
        }

        @Override
        public boolean isDone() {
            requestFlush(number);
            return isSettled(number);
        }

        @Override
        public Void get() throws InterruptedException, ExecutionException {
            while (!isDone()) {
                awaitFlush(number, Long.MAX_VALUE);
            }
            checkWritten(number);
            return null;
        }

        @Override
        public Void get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
            long began = System.nanoTime();
            while (!isDone()) {
                long left = unit.toNanos(timeout) - (System.nanoTime() - began);
                if (left <= 0) {
                    throw new TimeoutException("Kafka has not acknowledged the dead letter");
                }
                awaitFlush(number, left);
            }
            checkWritten(number);
            return null;
        }
    }
}
