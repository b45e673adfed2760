package io.towpath.host;

import java.io.IOException;
import org.slf4j.LoggerFactory;

/** What a connection is for. */
interface Session {
    /** Returns when the thing has ended. What it throws is told to the worker. */
    void run(Connection connection, Start start) throws IOException, InterruptedException, ReflectiveOperationException;

    /** Calls a plugin's `stop`. What that throws is only logged, or it would hide why a start has failed. */
    static void stop(Runnable stop) {
        // An interrupt was meant for the call before.
        Thread.interrupted();
        try {
            stop.run();
        } catch (Exception | Error e) {
            LoggerFactory.getLogger(Session.class).warn("the plugin did not stop cleanly", e);
        }
    }
}
