package io.towpath.host;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.logging.Formatter;
import java.util.logging.Handler;
import java.util.logging.Level;
import java.util.logging.LogManager;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.logging.SimpleFormatter;

/** Prints each log entry as one line of JSON on standard error, which the worker reads. */
final class Logging extends Handler {
    /** Longer entries are cut. */
    private static final int MAX_CHARS = 16 * 1024;
    private static final Map<String, Level> LEVELS = Map.of(
            "off", Level.OFF, "error", Level.SEVERE, "warn", Level.WARNING,
            "info", Level.INFO, "debug", Level.FINE, "trace", Level.FINEST);
    /** A logger that nobody refers to is collected, and its level with it. */
    private static final Map<String, Logger> CONFIGURED = new ConcurrentHashMap<>();

    private final Formatter messages = new SimpleFormatter();
    private final PrintStream out = System.err;

    private Logging() {}

    static void install() {
        // The worker reads both streams as UTF-8, whatever the locale is.
        System.setOut(new PrintStream(System.out, true, StandardCharsets.UTF_8));
        System.setErr(new PrintStream(System.err, true, StandardCharsets.UTF_8));
        LogManager.getLogManager().reset();
        Logger.getLogger("").addHandler(new Logging());
        setLevel("org.apache.kafka.connect.runtime.isolation", "warn");
    }

    static void setLevel(String logger, String level) {
        CONFIGURED.computeIfAbsent(logger.equals("root") ? "" : logger, Logger::getLogger).setLevel(LEVELS.get(level));
    }

    @Override
    public void publish(LogRecord record) {
        StringWriter text = new StringWriter().append(messages.formatMessage(record));
        if (record.getThrown() != null) {
            record.getThrown().printStackTrace(new PrintWriter(text.append('\n')));
        }
        text.getBuffer().setLength(Math.min(text.getBuffer().length(), MAX_CHARS));
        ObjectNode line = Connection.MAPPER.createObjectNode()
                .put("level", name(record.getLevel().intValue()))
                .put("logger", String.valueOf(record.getLoggerName()))
                .put("text", text.toString().stripTrailing());
        Unit.label(line);
        out.writeBytes((line + "\n").getBytes(StandardCharsets.UTF_8));
        flush();
    }

    private static String name(int level) {
        if (level >= Level.WARNING.intValue()) {
            return level >= Level.SEVERE.intValue() ? "ERROR" : "WARN";
        }
        if (level >= Level.INFO.intValue()) {
            return "INFO";
        }
        return level >= Level.FINE.intValue() ? "DEBUG" : "TRACE";
    }

    @Override
    public void flush() {
        out.flush();
    }

    @Override
    public void close() {
        flush();
    }
}
