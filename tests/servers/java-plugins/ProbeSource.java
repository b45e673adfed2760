package towpath.tests;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.metrics.Gauge;
import org.apache.kafka.common.metrics.PluginMetrics;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Counts from 0 up to a limit, uses all of its contexts, and misbehaves on request. */
public final class ProbeSource extends SourceConnector {
    private static final Logger LOG = LoggerFactory.getLogger(ProbeSource.class);
    private static final Map<String, String> PARTITION = Map.of("counter", "only");

    private Map<String, String> config;
    private ScheduledExecutorService watcher;
    private volatile int revision;

    @Override
    public void start(Map<String, String> config) {
        this.config = config;
        watcher = Executors.newSingleThreadScheduledExecutor();
        Probe.of(config).note("connector starts at " + context().offsetStorageReader().offset(PARTITION));
        watcher.scheduleWithFixedDelay(this::watch, 0, 100, TimeUnit.MILLISECONDS);
    }

    private void watch() {
        int wanted = Probe.of(config).get("revision");
        LOG.debug("watching");
        if (wanted != revision) {
            revision = wanted;
            context().requestTaskReconfiguration();
        }
    }

    @Override
    public Class<? extends Task> taskClass() {
        return Counter.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        Map<String, String> task = new HashMap<>(config);
        task.put("revision", Integer.toString(revision));
        return List.of(task);
    }

    @Override
    public boolean alterOffsets(Map<String, String> config, Map<Map<String, ?>, Map<String, ?>> offsets) {
        if ((Long) offsets.get(PARTITION).get("next") < 0) {
            throw new ConnectException("counting starts at 0");
        }
        return true;
    }

    @Override
    public void stop() {
        watcher.shutdown();
    }

    @Override
    public ConfigDef config() {
        return Probe.keys();
    }

    @Override
    public String version() {
        return "1";
    }

    public static final class Counter extends SourceTask {
        private final List<byte[]> hoard = new ArrayList<>();
        private Probe probe;
        private String topic;
        private int partitions;
        private volatile long next;

        @Override
        public void start(Map<String, String> config) {
            probe = Probe.of(config);
            topic = config.get("topic");
            partitions = Integer.parseInt(config.getOrDefault("topic.creation.default.partitions", "1"));
            Map<String, Object> stored = context.offsetStorageReader().offset(PARTITION);
            next = stored == null ? 0 : (Long) stored.get("next");
            PluginMetrics metrics = context.pluginMetrics();
            MetricName name = metrics.metricName("next-number", "The next number.", new LinkedHashMap<>());
            metrics.addMetric(name, (Gauge<Long>) (unused, now) -> next);
            LOG.warn("counting from {}", next);
            probe.note("revision " + config.get("revision") + " starts at " + next);
        }

        @Override
        public List<SourceRecord> poll() {
            Probe.rest();
            while (probe.get("hoard") > 0) {
                hoard.add(new byte[1 << 20]);
            }
            if (probe.get("hang") > 0) {
                hang(probe.get("ignore-interrupts") > 0);
            }
            List<SourceRecord> batch = new ArrayList<>();
            long limit = Math.min(probe.get("limit"), probe.get("singly") > 0 ? next + 1 : Long.MAX_VALUE);
            for (; next < limit; next++) {
                batch.add(new SourceRecord(
                        PARTITION, Map.of("next", next + 1), topic, (int) (next % partitions), Schema.INT64_SCHEMA, next));
            }
            return batch;
        }

        private void hang(boolean ignoresInterrupts) {
            probe.note("hangs");
            while (!Thread.interrupted() || ignoresInterrupts) {
                LockSupport.park();
            }
            probe.note("interrupted");
        }

        @Override
        public void commitRecord(SourceRecord record, RecordMetadata metadata) {
            probe.note(record.value() + " is at " + metadata);
        }

        @Override
        public void commit() {
            if (probe.get("singly") > 0) {
                // Long enough for a poll that runs beside it, and for the worker's wait for a poll to time out.
                LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(1500));
                probe.note("acknowledges " + next);
            }
            probe.note("committed " + context.offsetStorageReader().offset(PARTITION));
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
