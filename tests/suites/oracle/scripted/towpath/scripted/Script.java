package towpath.scripted;

import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BiConsumer;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.errors.RetriableException;

/**
 * Records the calls of one connector or task instance, and makes them follow the connector's script.
 *
 * <p>A script has steps such as `put#2-3=seek+retriable`: in the second and third `put`, seek and then throw. The calls
 * are counted across all instances, so a restart does not repeat a step.
 */
final class Script {
    private static final ObjectMapper MAPPER = new ObjectMapper();
    private static final Map<String, AtomicLong> COUNTERS = new ConcurrentHashMap<>();
    private static final AtomicLong INSTANCES = new AtomicLong();
    private static final AtomicLong CALLS = new AtomicLong();
    /** Longer than the time for which Towpath waits for a call before it does something else. */
    private static final long SLOW_MS = 1300;

    private final long instance = INSTANCES.incrementAndGet();
    private Map<String, String> config;

    /** Must precede the first call. */
    void configure(Map<String, String> startConfig) {
        config = startConfig;
    }

    String setting(String key) {
        return config.getOrDefault(key, "");
    }

    /** Returns a counter that all instances of the connector and its tasks share. */
    AtomicLong counter(String name) {
        return COUNTERS.computeIfAbsent(setting("name") + " " + name, key -> new AtomicLong());
    }

    static ObjectNode details() {
        return MAPPER.createObjectNode();
    }

    /** Records a call that has no steps of its own. */
    void call(String name, ObjectNode details) {
        call(name, details, (step, result) -> { });
    }

    /**
     * Records a call. `perform` gets each step that is not an exception or a delay, and may add to the result. Unless
     * the call throws, its last step is `return`.
     */
    void call(String name, ObjectNode details, BiConsumer<String, ObjectNode> perform) {
        long id = CALLS.incrementAndGet();
        Thread thread = Thread.currentThread();
        details.put("begin", id).put("instance", instance).put("name", name).put("thread", thread.getId());
        details.put("has_own_loader", thread.getContextClassLoader() == Script.class.getClassLoader());
        write(details.put("ms", System.currentTimeMillis()));

        ObjectNode result = details().put("end", id);
        try {
            for (String step : steps(name)) {
                result.withArray("steps").add(step);
                perform(step, result, perform);
            }
            perform.accept("return", result);
        } catch (RuntimeException e) {
            result.put("threw", kind(e));
            throw e;
        } finally {
            write(result);
        }
    }

    private static void perform(String step, ObjectNode result, BiConsumer<String, ObjectNode> perform) {
        switch (step) {
            case "retriable" -> throw new RetriableException("scripted");
            case "client" -> throw new TimeoutException("scripted");
            case "fatal" -> throw new ConnectException("scripted");
            case "slow" -> sleep(SLOW_MS);
            default -> perform.accept(step, result);
        }
    }

    private static String kind(RuntimeException thrown) {
        if (thrown instanceof RetriableException) {
            return "retriable";
        }
        return thrown instanceof TimeoutException ? "client" : "fatal";
    }

    private List<String> steps(String name) {
        long number = counter(name).incrementAndGet();
        List<String> steps = new ArrayList<>();
        for (String entry : setting("oracle.script").split(" ")) {
            String[] parts = entry.split("[#=-]");
            if (parts[0].equals(name) && Long.parseLong(parts[1]) <= number && number <= Long.parseLong(parts[2])) {
                steps.addAll(List.of(parts[3].split("\\+")));
            }
        }
        return steps;
    }

    static void sleep(long milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException e) {
            throw new IllegalStateException("interrupted", e);
        }
    }

    /** Runs `action` on another thread, a little later. */
    static void later(Runnable action) {
        new Thread(() -> {
            sleep(100);
            action.run();
        }).start();
    }

    private void write(ObjectNode line) {
        Path journal = Path.of(setting("oracle.journal"));
        try {
            Files.writeString(journal, line + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
