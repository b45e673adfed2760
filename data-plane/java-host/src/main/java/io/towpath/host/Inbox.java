package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Reads a connection on a thread of its own, so that answers and the end of the connection arrive while the session's thread
 * is in the plugin's code. The worker sends one request at a time, which bounds the queue.
 */
final class Inbox {
    private static final Logger LOG = LoggerFactory.getLogger(Inbox.class);

    private final BlockingQueue<Optional<Connection.Frame>> requests = new LinkedBlockingQueue<>();

    /** For the current thread. `deadLetters` is null unless that runs a sink task. */
    Inbox(Connection connection, Queries queries, DeadLetters deadLetters) {
        Thread session = Thread.currentThread();
        new Thread(() -> read(connection, queries, deadLetters, session), session.getName() + "-inbox").start();
    }

    /** @return null when it is time to stop. */
    Connection.Frame next() throws InterruptedException {
        return requests.take().orElse(null);
    }

    private void read(Connection connection, Queries queries, DeadLetters deadLetters, Thread session) {
        try {
            for (Connection.Frame frame = connection.read(); frame != null; frame = connection.read()) {
                JsonNode message = frame.type() == Connection.JSON ? frame.json() : Connection.MAPPER.missingNode();
                if (deadLetters != null && deadLetters.accept(message)) {
                    continue;
                }
                if (!queries.accept(message)) {
                    requests.add(message.path("type").asText().equals("stop") ? Optional.empty() : Optional.of(frame));
                }
            }
        } catch (IOException e) {
            LOG.debug("a connection ended", e);
        } finally {
            queries.end();
            requests.add(Optional.empty());
        }
        if (deadLetters == null) {
            Monitor.awaitEnd(session);
        } else {
            deadLetters.end();
            Monitor.awaitSlowEnd(session);
        }
    }
}
