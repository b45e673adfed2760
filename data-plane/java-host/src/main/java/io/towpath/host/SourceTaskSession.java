package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.common.metrics.PluginMetrics;
import org.apache.kafka.connect.errors.RetriableException;
import org.apache.kafka.connect.runtime.isolation.PluginDesc;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.apache.kafka.connect.source.SourceTaskContext;
import org.apache.kafka.connect.source.TransactionContext;
import org.apache.kafka.connect.storage.OffsetStorageReader;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * A source task, on three threads, since each may wait for the others: one polls, a batch for each that the worker asks for;
 * one tells the task what was committed, which in Kafka Connect too happens beside `poll`; this one reads what the worker says.
 */
final class SourceTaskSession implements Session {
    private static final Logger LOG = LoggerFactory.getLogger(SourceTaskSession.class);
    /** After this long an idle task sends an empty batch, because a pause or a stop waits for the poll to end. */
    private static final long MAX_IDLE_NANOS = TimeUnit.MILLISECONDS.toNanos(100);

    private final Semaphore wanted = new Semaphore(0);
    /** The last notification that the next poll must wait for, if there is one. */
    private final AtomicReference<CountDownLatch> lastCommit = new AtomicReference<>();
    private Connection connection;
    private Queries queries;
    private SourceTask task;
    private Polled polled;
    /** Null if the worker has not linked the task to its stages; so is `held`. */
    private PipelineLink link;
    private HeldRecords held;
    private RecordWriter writer;
    /** Null unless the task says where transactions end. */
    private Transactions transactions;
    private boolean isExactlyOnce;
    /** Whether the user has declared that `commit` does not acknowledge a batch that was polled ahead. */
    private boolean pollsAhead;
    private Thread poller;
    private ExecutorService committer;
    /** Records that `poll` has returned. Only the poller writes it. */
    private volatile long returned;
    private volatile boolean isStarted;
    private volatile boolean isStopping;
    private boolean isStopped;

    @Override
    public void run(Connection connection, Start start) throws IOException, ReflectiveOperationException {
        this.connection = connection;
        this.queries = new Queries(connection);
        this.task = task(start.plugin(), start.config(), SourceTask.class);
        this.polled = new Polled(task);
        this.committer = Executors.newSingleThreadExecutor(work -> thread(work, start));
        this.isExactlyOnce = start.message().path("is_exactly_once").asBoolean();
        this.pollsAhead = start.message().path("polls_ahead").asBoolean();
        this.link = PipelineLink.from(start);
        this.writer = new RecordWriter(link);
        try (Unit unit = Unit.enterTask(start); HeldRecords opened = HeldRecords.open(link)) {
            held = opened;
            poller = thread(() -> pollWhileWanted(start, unit), start);
            poller.start();
            for (Connection.Frame frame = connection.read(); frame != null; frame = connection.read()) {
                heed(frame.json());
            }
        } finally {
            // No answers will come any more.
            queries.end();
            beginToStop();
        }
    }

    private static Thread thread(Runnable work, Start start) {
        Thread thread = new Thread(work, start.name());
        thread.setContextClassLoader(start.plugin().loader());
        return thread;
    }

    /** The class that the connector's task configurations name. */
    static <T> T task(PluginDesc<?> plugin, Map<String, String> config, Class<T> kind) throws ReflectiveOperationException {
        Class<?> type = Class.forName(config.get("task.class"), true, plugin.loader());
        return type.asSubclass(kind).getDeclaredConstructor().newInstance();
    }

    private void heed(JsonNode message) throws IOException {
        String type = message.path("type").asText();
        switch (type) {
            case "poll" -> wanted.release();
            case "offsets" -> queries.accept(message);
            case "records_done" -> {
                // Kafka Connect acknowledges a dropped record before its next poll, and a written one at any time.
                if (message.path("left_out").isEmpty()) {
                    committer.execute(() -> polled.done(message));
                } else {
                    beforeNextPoll(() -> polled.done(message));
                }
            }
            case "committed" -> beforeNextPoll(() -> commit(message.path("taken").asLong()));
            case "stop" -> beginToStop();
            default -> throw new IOException("a source task has no use for the message \"" + type + "\"");
        }
    }

    private void beforeNextPoll(Runnable notification) {
        CountDownLatch done = new CountDownLatch(1);
        lastCommit.set(done);
        committer.execute(() -> {
            try {
                notification.run();
            } finally {
                done.countDown();
            }
        });
    }

    private void commit(long taken) {
        try {
            // Some tasks acknowledge all that they have returned, including a batch that the worker has not taken yet.
            if (returned == taken || pollsAhead) {
                task.commit();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } catch (Exception | LinkageError e) {
            LOG.warn("the source could not be told of committed offsets", e);
        }
    }

    /** Only with exactly-once does Kafka Connect never overlap the two. Otherwise `commit` may wait for `poll`. */
    private void awaitCommit() throws InterruptedException {
        CountDownLatch done = lastCommit.getAndSet(null);
        if (done != null && isExactlyOnce) {
            done.await();
        } else if (done != null && !done.await(Monitor.PATIENCE_MS, TimeUnit.MILLISECONDS)) {
            LOG.debug("`commit` has not returned; the task is polled beside it");
        }
    }

    private void pollWhileWanted(Start start, Unit unit) {
        try {
            if (start.message().path("defines_transactions").asBoolean()) {
                transactions = new Transactions();
            }
            task.initialize(new Context(start.config(), new Offsets(queries), transactions, unit.metrics()));
            task.start(start.config());
            isStarted = true;
            connection.send(Connection.message("started")
                    .put("follows_records", polled.isFollowed())
                    .put("follows_commits", Polled.overrides(task, "commit")));
            wanted.acquire();
            while (!isStopping) {
                awaitCommit();
                sendNext();
                wanted.acquire();
            }
        } catch (Exception | Error e) {
            if (!isStopping) {
                LOG.error("the task failed", e);
                tell(Failure.of(e));
                awaitStop();
            }
        } finally {
            stop();
            tell(Connection.message("stopped"));
        }
    }

    /** The worker still commits what Kafka has of the task's records, and the task is told of it before it stops. */
    private void awaitStop() {
        while (!isStopping) {
            wanted.acquireUninterruptibly();
        }
    }

    private void sendNext() throws IOException, InterruptedException {
        try {
            long began = System.nanoTime();
            List<SourceRecord> batch = List.of();
            while (!isStopping && batch.isEmpty() && System.nanoTime() - began < MAX_IDLE_NANOS) {
                batch = withoutNulls(task.poll());
                // An end that was asked for now must not hit the records of a later poll.
                if (transactions != null && transactions.endsBatch()) {
                    break;
                }
            }
            returned += batch.size();
            if (!isStopping) {
                polled.add(batch);
                if (transactions != null) {
                    connection.send(transactions.ends(batch));
                }
                connection.sendRecords(link == null ? writer.write(batch) : writeOrHold(batch));
            }
        } catch (RetriableException | org.apache.kafka.common.errors.RetriableException e) {
            LOG.warn("the source cannot be polled now", e);
            connection.send(Failure.of(e));
        }
    }

    /** Kafka Connect skips a null in the list, and some tasks return one for an event that they ignore. */
    private static List<SourceRecord> withoutNulls(List<SourceRecord> batch) {
        return batch == null ? List.of() : batch.stream().filter(Objects::nonNull).toList();
    }

    /** A record stays in the JVM if its first stage runs here, or if it would not reach the worker unchanged. */
    private ByteBuffer[] writeOrHold(List<SourceRecord> batch) {
        writer.begin();
        for (SourceRecord record : batch) {
            if (link.holdsPolled() || !writer.appendPolled(record)) {
                writer.appendHeldPolled(record, held.holdPolled(record));
            }
        }
        return writer.finish();
    }

    private void tell(ObjectNode message) {
        try {
            connection.send(message);
        } catch (IOException e) {
            LOG.debug("the worker was not told", e);
        }
    }

    private void beginToStop() {
        if (isStopping) {
            return;
        }
        isStopping = true;
        wanted.release();
        Thread watch = new Thread(this::stopBesidePoll, poller.getName());
        watch.setContextClassLoader(poller.getContextClassLoader());
        watch.start();
    }

    /** If `poll` does not return. */
    private void stopBesidePoll() {
        try {
            poller.join(Monitor.PATIENCE_MS);
            if (!isStarted) {
                // A `stop` now would miss what `start` has yet to open. The poller calls it afterwards.
                Monitor.awaitEnd(poller);
            } else if (poller.isAlive()) {
                LOG.warn("`poll` has not returned within {} ms; the task is stopped beside it", Monitor.PATIENCE_MS);
                // On yet another thread, since `stop` may wait for a lock that `poll` holds.
                Thread stopper = new Thread(this::stop, poller.getName());
                stopper.start();
                Monitor.awaitEnd(poller);
                Monitor.awaitEnd(stopper);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private void stop() {
        synchronized (wanted) {
            if (isStopped) {
                return;
            }
            isStopped = true;
        }
        committer.shutdown();
        try {
            // What was committed last is said before the task stops.
            if (!committer.awaitTermination(Monitor.PATIENCE_MS, TimeUnit.MILLISECONDS)) {
                committer.shutdownNow();
            }
        } catch (InterruptedException e) {
            committer.shutdownNow();
        }
        Session.stop(task::stop);
    }

    private record Context(
            Map<String, String> configs,
            OffsetStorageReader offsetStorageReader,
            TransactionContext transactionContext,
            PluginMetrics pluginMetrics)
            implements SourceTaskContext {}
}
