package io.towpath.host;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.util.List;
import java.util.stream.IntStream;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Runs the records of one request through consecutive stages and collects the answer. The worker handles the errors.
 */
final class StageRun<R extends ConnectRecord<R>> {
    private static final Logger LOG = LoggerFactory.getLogger(StageRun.class);

    private final List<Stage<R>> stages;
    private final PipelineLink link;
    private final HeldRecords held;
    private final RecordWriter writer;
    private final boolean retries;
    private final ObjectNode answer = Connection.message("processed");
    private final ArrayNode nextStages = answer.putArray("next_stages");
    private final ArrayNode failures = answer.putArray("failures");
    private boolean isStopped;

    StageRun(List<Stage<R>> stages, PipelineLink link, HeldRecords held, RecordWriter writer, boolean retries) {
        this.stages = stages;
        this.link = link;
        this.held = held;
        this.writer = writer;
        this.retries = retries;
        writer.begin();
    }

    /** Whether the remaining records must wait: the last one ends the task, or is retried before them. */
    boolean isStopped() {
        return isStopped;
    }

    void process(R first, int firstStage) {
        R record = first;
        int index = firstStage;
        boolean fellBack = false;
        while (true) {
            Stage.Placement next = index < stages.size() ? stages.get(index).placement : null;
            if (next == null ? link.holdsResults() : next == Stage.Placement.JVM && fellBack) {
                // After a fallback the record waits for those before it, which the worker has yet to bring to this
                // stage.
                hold(record, index);
                return;
            }
            if (next != Stage.Placement.JVM) {
                if (send(record, index, next == Stage.Placement.FALLBACK)) {
                    return;
                }
                fellBack = true;
            }
            R result;
            try {
                result = stages.get(index).apply(record);
            } catch (Exception | Error e) {
                LOG.debug("a record could not be processed", e);
                fail(record, index, stages.get(index).isConverter() ? Failure.ofConverter(e) : Failure.ofStage(e));
                return;
            }
            if (result == null) {
                nextStages.addNull();
                return;
            }
            record = result;
            index++;
        }
    }

    /** @return false if the record has to continue with the fallback. */
    private boolean send(R record, int index, boolean hasFallback) {
        try {
            writer.append(record, hasFallback ? RecordWriter.Fidelity.EXACT : RecordWriter.Fidelity.NEAREST);
            nextStages.add(index);
        } catch (UnportableException e) {
            if (hasFallback) {
                return false;
            }
            fail(record, index < stages.size() ? index : lastJavaStage(), Failure.ofLimit(e, receiver(index)));
        }
        return true;
    }

    /** The stage that has made the value, or the last one if the source has. */
    private int lastJavaStage() {
        return IntStream.range(0, stages.size())
                .filter(index -> stages.get(index).placement == Stage.Placement.JVM)
                .max()
                .orElse(stages.size() - 1);
    }

    private String receiver(int index) {
        if (index < stages.size()) {
            return stages.get(index).className() + ", which does not run in the JVM";
        }
        return "its destination outside the JVM";
    }

    /** The record stays here, so that a retry resumes at this stage with the same object. */
    void fail(R record, int index, ObjectNode error) {
        failures.addArray().add(nextStages.size()).add(error);
        hold(record, index);
        String kind = error.path("kind").asText();
        isStopped = kind.equals("config") || error.has("is_outage") || (retries && kind.equals("retriable"));
    }

    private void hold(R record, int index) {
        writer.appendHeld(record, held.holdProcessed(record, index));
        nextStages.add(index);
    }

    void answer(Connection connection) throws IOException {
        connection.send(answer);
        connection.sendRecords(writer.finish());
    }
}
