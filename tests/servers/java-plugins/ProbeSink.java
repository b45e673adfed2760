package towpath.tests;

import java.io.IOException;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.errors.RetriableException;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;

/** Notes the values it gets. On request it seeks, pauses its partitions, fails, or blocks in `put`. */
public final class ProbeSink extends SinkConnector {
    private Map<String, String> config;

    @Override
    public void start(Map<String, String> config) {
        this.config = config;
    }

    @Override
    public Class<? extends Task> taskClass() {
        return Taker.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        return List.of(config);
    }

    @Override
    public void stop() {}

    @Override
    public ConfigDef config() {
        return Probe.keys();
    }

    @Override
    public String version() {
        return "1";
    }

    public static final class Taker extends SinkTask {
        private Probe probe;
        /** How many more calls of `put` the partitions stay paused. */
        private int pausedPuts;

        @Override
        public void start(Map<String, String> config) {
            probe = Probe.of(config);
            if (probe.get("fail-start") > 0) {
                Stamp.<RuntimeException>throwUndeclared(new IOException("the key file is missing"));
            }
        }

        @Override
        public void open(Collection<TopicPartition> partitions) {
            probe.note("open");
            if (probe.get("seek") > 0) {
                partitions.forEach(partition -> context.offset(partition, probe.get("seek")));
            }
            pausedPuts = probe.get("paused-puts");
            if (pausedPuts > 0) {
                context.pause(partitions.toArray(TopicPartition[]::new));
            }
        }

        @Override
        public void put(Collection<SinkRecord> records) {
            if (!records.isEmpty() && probe.get("hang") > 0) {
                hang();
            }
            if (!records.isEmpty() && probe.get("busy-ms") > 0) {
                context.timeout(probe.get("busy-ms"));
                probe.note("busy");
                throw new RetriableException("the database is unavailable");
            }
            records.forEach(record -> probe.note("put " + record.value()));
            if (pausedPuts > 0 && --pausedPuts == 0) {
                probe.note("resumes");
                context.resume(context.assignment().toArray(TopicPartition[]::new));
            }
        }

        private void hang() {
            probe.note("hangs");
            long began = System.nanoTime();
            int seconds = 0;
            while (probe.get("hang") > 0) {
                Probe.rest();
                if (TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - began) > seconds) {
                    probe.note("has hung for " + ++seconds + " s");
                }
            }
        }

        @Override
        public void stop() {
            probe.note("stopped");
        }

        @Override
        public String version() {
            return "1";
        }
    }
}
