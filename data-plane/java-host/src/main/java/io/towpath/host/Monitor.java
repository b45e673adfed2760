package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Answers the worker's pings, and deals with threads that do not stop. */
final class Monitor {
    private static final Logger LOG = LoggerFactory.getLogger(Monitor.class);
    /** How long a call may go on after its task was told to stop, before it is interrupted. */
    static final long PATIENCE_MS = 5000;
    private static final int EXIT_STUCK = 4;
    /** Below the usual scrape intervals. There can be thousands of values, too many to read with each ping. */
    private static final long MBEAN_INTERVAL_SECONDS = 5;

    private static volatile ArrayNode metrics = Connection.MAPPER.createArrayNode();
    /** Zero, for no limit, until the first ping. */
    private static volatile long stuckTimeoutMs;

    private Monitor() {}

    static void answerPings(Connection connection, Connection.Frame first) throws IOException {
        // On another thread: a gauge that waits for its task's lock must not make the JVM look stuck.
        ScheduledExecutorService meter = Executors.newScheduledThreadPool(2);
        meter.scheduleWithFixedDelay(() -> metrics = Unit.measureAll(), 1, 1, TimeUnit.SECONDS);
        AtomicReference<ArrayNode> unsentMBeans = new AtomicReference<>();
        meter.scheduleWithFixedDelay(() -> unsentMBeans.set(MBeans.measureAll()), 1, MBEAN_INTERVAL_SECONDS, TimeUnit.SECONDS);
        try {
            for (Connection.Frame frame = first; frame != null; frame = connection.read()) {
                JsonNode ping = frame.json();
                stuckTimeoutMs = ping.path("stuck_timeout_ms").asLong();
                Start.config(ping.path("log_levels")).forEach(Logging::setLevel);
                ObjectNode pong = Connection.message("pong").set("metrics", metrics);
                connection.send(pong.set("mbeans", unsentMBeans.getAndSet(null)));
            }
        } finally {
            meter.shutdown();
        }
    }

    /**
     * Waits for a thread whose task was given up. If it does not end it is interrupted, and at last the JVM exits: there is
     * no other way to free what it holds, such as a replication slot that the task's next run needs.
     */
    static void awaitEnd(Thread thread) {
        awaitEnd(thread, PATIENCE_MS, stuckTimeoutMs);
    }

    /** Like {@link #awaitEnd}, but interrupts late, because a sink's last flush may be slow without being stuck. */
    static void awaitSlowEnd(Thread thread) {
        awaitEnd(thread, stuckTimeoutMs, PATIENCE_MS);
    }

    private static void awaitEnd(Thread thread, long interruptAfterMs, long exitAfterMs) {
        try {
            thread.join(interruptAfterMs);
            if (thread.isAlive()) {
                LOG.warn("the plugin has not stopped and is interrupted", stackOf(thread));
                thread.interrupt();
                thread.join(exitAfterMs);
            }
            if (thread.isAlive()) {
                LOG.error("the plugin ignores the interrupt, so the JVM is replaced", stackOf(thread));
                System.err.println("Terminating due to \"" + thread.getName() + "\", which did not stop within "
                        + stuckTimeoutMs + " ms (`java.stuck.timeout.ms`)");
                Runtime.getRuntime().halt(EXIT_STUCK);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private static Throwable stackOf(Thread thread) {
        Throwable stack = new Throwable("the stack of " + thread.getName());
        stack.setStackTrace(thread.getStackTrace());
        return stack;
    }
}
