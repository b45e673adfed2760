package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import org.apache.kafka.common.metrics.PluginMetrics;
import org.apache.kafka.connect.connector.Connector;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.sink.SinkConnectorContext;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceConnectorContext;
import org.apache.kafka.connect.storage.OffsetStorageReader;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** A started connector: says its tasks when asked, until it is stopped. */
final class ConnectorSession implements Session {
    private static final Logger LOG = LoggerFactory.getLogger(ConnectorSession.class);

    /** Whether the connector has been stopped, and may be started again. */
    private boolean isSuspended;

    @Override
    public void run(Connection connection, Start start)
            throws IOException, InterruptedException, ReflectiveOperationException {
        Connector connector = Plugins.connector(start.plugin());
        try (Unit unit = Unit.enterConnector(start)) {
            Queries queries = new Queries(connection);
            Inbox inbox = new Inbox(connection, queries, null);
            Context context = new Context(connection, new Offsets(queries), unit.metrics());
            connector.initialize(connector instanceof SourceConnector ? new OfSource(context) : new OfSink(context));
            connection.send(start(connector, start));
            for (Connection.Frame frame = inbox.next(); frame != null; frame = inbox.next()) {
                JsonNode message = frame.json();
                connection.send(switch (message.path("type").asText()) {
                    case "suspend" -> suspend(connector);
                    case "resume" -> start(connector, start);
                    default -> answer(connector, message);
                });
            }
        } finally {
            if (!isSuspended) {
                Session.stop(connector::stop);
            }
        }
        connection.send(Connection.message("stopped"));
    }

    private ObjectNode start(Connector connector, Start start) {
        isSuspended = false;
        connector.start(start.config());
        return Connection.message("started").put("can_resume", true);
    }

    private ObjectNode suspend(Connector connector) {
        isSuspended = true;
        Session.stop(connector::stop);
        return Connection.message("stopped");
    }

    private static ObjectNode answer(Connector connector, JsonNode question) {
        try {
            ObjectNode answer = Connection.message("task_configs");
            answer.put("task_class", connector.taskClass().getName());
            ArrayNode configs = answer.putArray("configs");
            connector.taskConfigs(question.path("max_tasks").asInt()).forEach(config -> configs.add(Start.json(config)));
            return answer;
        } catch (Exception | Error e) {
            LOG.warn("the connector could not say its tasks", e);
            return Failure.of(e);
        }
    }

    private record Context(Connection connection, Offsets offsets, PluginMetrics metrics) {
        void send(ObjectNode message) {
            try {
                connection.send(message);
            } catch (IOException e) {
                throw new ConnectException("the worker has given the connector up", e);
            }
        }

        void raise(Exception error) {
            LOG.error("the connector cannot go on", error);
            send(Connection.message("raise_error").set("error", Failure.of(error)));
        }
    }

    private record OfSource(Context context) implements SourceConnectorContext {
        @Override
        public void requestTaskReconfiguration() {
            context.send(Connection.message("reconfigure"));
        }

        @Override
        public void raiseError(Exception error) {
            context.raise(error);
        }

        @Override
        public OffsetStorageReader offsetStorageReader() {
            return context.offsets;
        }

        @Override
        public PluginMetrics pluginMetrics() {
            return context.metrics;
        }
    }

    private record OfSink(Context context) implements SinkConnectorContext {
        @Override
        public void requestTaskReconfiguration() {
            context.send(Connection.message("reconfigure"));
        }

        @Override
        public void raiseError(Exception error) {
            context.raise(error);
        }

        @Override
        public PluginMetrics pluginMetrics() {
            return context.metrics;
        }
    }
}
