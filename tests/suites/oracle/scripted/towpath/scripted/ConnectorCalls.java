package towpath.scripted;

import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.apache.kafka.connect.connector.ConnectorContext;
import org.apache.kafka.connect.errors.ConnectException;

/** What the scripted source and sink connectors have in common. */
final class ConnectorCalls {
    private final Script script = new Script();
    private Map<String, String> config;

    void start(Map<String, String> startConfig, ConnectorContext context) {
        config = startConfig;
        script.configure(config);
        script.call("connectorStart", Script.details(), (step, result) -> {
            if (step.equals("reconfigure")) {
                Script.later(context::requestTaskReconfiguration);
            } else if (step.equals("raise")) {
                Script.later(() -> context.raiseError(new ConnectException("scripted")));
            }
        });
    }

    String setting(String key) {
        return script.setting(key);
    }

    List<Map<String, String>> taskConfigs(int maxTasks) {
        script.call("taskConfigs", Script.details());
        return Collections.nCopies(maxTasks, config);
    }

    void stop() {
        script.call("connectorStop", Script.details());
    }
}
