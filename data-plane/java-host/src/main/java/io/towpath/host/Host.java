package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.nio.channels.Channel;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Runs the Java plugins of a worker. The worker starts this program with a listening socket as its standard input, and opens
 * a connection for each thing that it wants: the list of plugins, a validation, a connector, a task. What was started for a
 * connection ends with it.
 */
public final class Host {
    private static final Logger LOG = LoggerFactory.getLogger(Host.class);
    /** Which messages there are. A worker of another one is refused. */
    private static final int PROTOCOL = 1;

    private Plugins plugins;

    private Host() {}

    public static void main(String[] arguments) throws IOException {
        Logging.install();
        Channel inherited = System.inheritedChannel();
        if (!(inherited instanceof ServerSocketChannel listener)) {
            System.err.println("This program is started by a worker, with a listening socket as its standard input.");
            System.exit(64);
            return;
        }
        if (arguments.length > 0) {
            // Iceberg's sink finds the worker's file by looking for Kafka Connect's command line.
            System.setProperty("sun.java.command", "org.apache.kafka.connect.cli.ConnectDistributed " + arguments[0]);
        }
        Host host = new Host();
        // The first connection is open as long as the worker lives.
        SocketChannel first = listener.accept();
        Thread watch = new Thread(() -> host.greet(new Connection(first)), "worker");
        watch.start();
        while (true) {
            SocketChannel channel = listener.accept();
            new Thread(() -> host.serve(new Connection(channel)), "connection").start();
        }
    }

    private void greet(Connection connection) {
        int status = 0;
        try {
            JsonNode hello = connection.read().json();
            if (hello.path("protocol").asInt() != PROTOCOL) {
                connection.send(Failure.of(new IllegalArgumentException("this host speaks version " + PROTOCOL
                        + " of the protocol: take the host and the worker from the same release")));
            } else {
                Plugins found = new Plugins(hello);
                synchronized (this) {
                    plugins = found;
                    notifyAll();
                }
                connection.send(found.describe());
            }
            while (connection.read() != null) {
                // Nothing else is said here: its end is the end of the worker.
            }
        } catch (IOException | RuntimeException | LinkageError e) {
            LOG.error("the connection to the worker broke", e);
            status = 1;
        }
        // At once: plugins may have threads that never end, and nobody is there who could take their records.
        Runtime.getRuntime().halt(status);
    }

    private synchronized Plugins plugins() throws InterruptedException {
        while (plugins == null) {
            wait();
        }
        return plugins;
    }

    private void serve(Connection connection) {
        try (connection) {
            try {
                run(connection);
            } catch (Exception | Error e) {
                // Plugins in Kotlin or Scala throw checked exceptions without declaring them.
                if (e instanceof IOException ended && connection.isBroken()) {
                    throw ended;
                }
                LOG.error("it failed", e);
                connection.send(Failure.of(e));
            }
        } catch (IOException e) {
            // The worker has given the thing up; it says why itself.
            LOG.debug("a connection ended", e);
        }
    }

    private void run(Connection connection) throws IOException, InterruptedException, ReflectiveOperationException {
        Connection.Frame first = connection.read();
        if (first == null) {
            return;
        }
        JsonNode wanted = first.json();
        String type = wanted.path("type").asText();
        if (type.equals("ping")) {
            Monitor.answerPings(connection, first);
            return;
        }
        Session session = switch (type) {
            case "validate", "alter_offsets", "exactly_once" -> new QuestionSession();
            case "start_connector" -> new ConnectorSession();
            case "start_source_task" -> new SourceTaskSession();
            case "start_sink_task" -> new SinkTaskSession();
            case "start_part" -> new PartSession();
            case "start_stages" -> StagesSession.from(wanted, plugins());
            case "start_config_provider" -> new ProviderSession();
            default -> throw new IOException("a connection cannot begin with the message \"" + type + "\"");
        };
        Start start = Start.of(wanted, plugins());
        Thread.currentThread().setName(start.name());
        Thread.currentThread().setContextClassLoader(start.plugin().loader());
        JdbcDrivers.register(start.plugin().loader());
        session.run(connection, start);
    }
}
