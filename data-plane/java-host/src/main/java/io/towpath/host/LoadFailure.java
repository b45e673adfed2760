package io.towpath.host;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Describes why a plugin class failed to load, and how to fix it. */
final class LoadFailure {
    private static final Pattern CLASS_VERSION = Pattern.compile("class file version (\\d+)\\.0\\)");
    /** The difference between a class file's major version and its Java release. */
    private static final int VERSION_OFFSET = 44;
    /** A chain of causes can be circular. */
    private static final int MAX_CAUSES = 20;
    private static final int MAX_CAUSE_CHARS = 400;

    private LoadFailure() {}

    static String describe(String name, Path location, Throwable thrown) {
        Throwable root = thrown;
        for (int depth = 0; depth < MAX_CAUSES && root.getCause() != null; depth++) {
            root = root.getCause();
        }
        return name + " is in " + location + ", but failed to load: " + explain(root, location);
    }

    private static String explain(Throwable root, Path location) {
        String cause = root.toString().codePoints().limit(MAX_CAUSE_CHARS)
                .collect(StringBuilder::new, StringBuilder::appendCodePoint, StringBuilder::append).toString();
        // Match the text: if another plugin has already failed to initialize a shared class, only the text is left.
        Matcher version = CLASS_VERSION.matcher(cause);
        if (cause.contains("UnsupportedClassVersionError") && version.find()) {
            return "it needs Java " + (Integer.parseInt(version.group(1)) - VERSION_OFFSET) + ", and this is Java "
                    + Runtime.version().feature() + ". Select a newer Java with `JAVA_HOME` or the worker's"
                    + " `java.home`, or install an older release of the plugin.";
        }
        if (cause.contains("ClassNotFoundException") || cause.contains("NoClassDefFoundError")) {
            return "a dependency is missing (" + cause + "). " + (Files.isDirectory(location)
                    ? "Add its jar to the plugin's folder."
                    : "Put the plugin's jar and its dependencies into one subfolder of a `plugin.path` entry.");
        }
        return cause + ". Fix the cause and restart the worker, whose log has the stack trace.";
    }
}
