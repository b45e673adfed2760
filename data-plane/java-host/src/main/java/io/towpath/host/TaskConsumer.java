package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.connect.errors.IllegalWorkerStateException;

/** Stands in for a sink task's consumer, which is in the worker. */
final class TaskConsumer {
    private final Connection connection;
    private final Queries queries;
    private final Set<TopicPartition> assignment = ConcurrentHashMap.newKeySet();
    /** As in Kafka Connect, a partition stays paused if a rebalance gives it back to the same task. */
    private final Set<TopicPartition> paused = ConcurrentHashMap.newKeySet();

    TaskConsumer(Connection connection, Queries queries) {
        this.connection = connection;
        this.queries = queries;
    }

    Set<TopicPartition> assignment() {
        return assignment;
    }

    void assign(Collection<TopicPartition> partitions) {
        assignment.addAll(partitions);
        paused.retainAll(assignment);
        if (!paused.isEmpty()) {
            send(about("pause", paused));
        }
    }

    void pause(Collection<TopicPartition> partitions) {
        paused.addAll(partitions);
        send(about("pause", partitions));
    }

    void resume(Collection<TopicPartition> partitions) {
        partitions.forEach(paused::remove);
        send(about("resume", partitions));
    }

    void send(ObjectNode message) {
        try {
            connection.send(message);
        } catch (IOException e) {
            throw new IllegalWorkerStateException("the worker has given the task up", e);
        }
    }

    /** Like Kafka Connect, it skips null offsets. */
    void seek(Map<TopicPartition, Long> offsets) {
        ObjectNode message = Connection.message("seek");
        ArrayNode entries = message.putArray("offsets");
        offsets.forEach((partition, offset) -> {
            if (offset != null) {
                entries.addArray().add(partition.topic()).add(partition.partition()).add(offset);
            }
        });
        send(message);
    }

    static ObjectNode about(String type, Collection<TopicPartition> partitions) {
        ObjectNode message = Connection.message(type);
        ArrayNode entries = message.putArray("partitions");
        partitions.forEach(partition -> entries.addArray().add(partition.topic()).add(partition.partition()));
        return message;
    }

    /** The part of Kafka's interface that sinks need to commit offsets in transactions of their own. */
    @SuppressWarnings("unchecked")
    Consumer<byte[], byte[]> asKafkaConsumer() {
        InvocationHandler calls = (proxy, method, arguments) -> switch (method.getName()) {
            case "assignment" -> Set.copyOf(assignment);
            case "groupMetadata" -> groupMetadata();
            case "committed" -> committed((Set<TopicPartition>) arguments[0]);
            case "seek" -> {
                long offset = arguments[1] instanceof OffsetAndMetadata at ? at.offset() : (Long) arguments[1];
                seek(Map.of((TopicPartition) arguments[0], offset));
                yield null;
            }
            case "equals" -> proxy == arguments[0];
            case "hashCode", "toString" -> method.invoke(this);
            default -> throw new UnsupportedOperationException(
                    "Towpath does not offer Consumer." + method.getName() + " to sink tasks");
        };
        return (Consumer<byte[], byte[]>)
                Proxy.newProxyInstance(Consumer.class.getClassLoader(), new Class<?>[] {Consumer.class}, calls);
    }

    // Kafka wants only consumers to construct it, and this stands in for one.
    @SuppressWarnings("removal")
    private ConsumerGroupMetadata groupMetadata() {
        JsonNode answer = queries.ask(Connection.message("read_group_metadata"));
        return new ConsumerGroupMetadata(
                answer.path("group_id").asText(),
                answer.path("generation_id").asInt(),
                answer.path("member_id").asText(),
                Optional.ofNullable(answer.path("group_instance_id").textValue()));
    }

    private Map<TopicPartition, OffsetAndMetadata> committed(Set<TopicPartition> partitions) {
        Map<TopicPartition, OffsetAndMetadata> found = new HashMap<>();
        if (!partitions.isEmpty()) {
            for (JsonNode entry : queries.ask(about("read_committed_offsets", partitions)).path("offsets")) {
                found.put(SinkTaskSession.partition(entry), new OffsetAndMetadata(entry.path(2).asLong()));
            }
        }
        return found;
    }
}
