package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.InputStream;
import java.net.URL;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Enumeration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.connect.components.Versioned;
import org.apache.kafka.connect.connector.Connector;
import org.apache.kafka.connect.runtime.isolation.DelegatingClassLoader;
import org.apache.kafka.connect.runtime.isolation.LoaderSwap;
import org.apache.kafka.connect.runtime.isolation.PluginClassLoader;
import org.apache.kafka.connect.runtime.isolation.PluginDesc;
import org.apache.kafka.connect.runtime.isolation.PluginScanResult;
import org.apache.kafka.connect.runtime.isolation.PluginSource;
import org.apache.kafka.connect.runtime.isolation.PluginUtils;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The plugins in the folders and jars of `plugin.path`, each place with a class loader of its own. */
final class Plugins {
    private static final Logger LOG = LoggerFactory.getLogger(Plugins.class);
    private static final String SERVICES = "META-INF/services/";
    private static final String STAGING_PREFIX = ".towpath-install-";
    /** The worker sends all failures to the control plane in one message. */
    private static final int MAX_FAILURES = 500;

    private final DelegatingClassLoader shared = new DelegatingClassLoader(new WithoutServices());
    private final List<PluginDesc<?>> found = new ArrayList<>();
    /** What a search has found, for the worker. Empty if the worker knew the plugins already. */
    private final ArrayNode described = Connection.MAPPER.createArrayNode();
    private final ObjectNode failures = Connection.MAPPER.createObjectNode();

    Plugins(JsonNode hello) {
        if (hello.has("known")) {
            load(hello.get("known"));
        } else {
            for (Path place : new TreeSet<>(PluginUtils.pluginLocations(hello.path("plugin_path").asText(), false))) {
                if (!String.valueOf(place.getFileName()).startsWith(STAGING_PREFIX)) {
                    open(place).ifPresent(this::search);
                }
            }
        }
        // A plugin may name the class of another, as Debezium does with converters.
        shared.installDiscoveredPlugins(new PluginScanResult(
                all(Kind.SINK), all(Kind.SOURCE), all(Kind.CONVERTER), all(Kind.HEADER_CONVERTER),
                all(Kind.TRANSFORMATION), all(Kind.PREDICATE), all(Kind.CONFIG_PROVIDER), new TreeSet<>(),
                new TreeSet<>()));
    }

    @SuppressWarnings("unchecked") // A plugin of a kind has that kind's type.
    private <T> TreeSet<PluginDesc<T>> all(Kind kind) {
        return found.stream()
                .filter(plugin -> plugin.type() == kind.pluginType)
                .map(plugin -> (PluginDesc<T>) plugin)
                .collect(Collectors.toCollection(TreeSet::new));
    }

    private Optional<PluginSource> open(Path place) {
        try {
            // By its real path: a link may be pointed at another version while this one is in use.
            Path real = place.toRealPath();
            Path opened = PluginUtils.isArchive(real) == PluginUtils.isArchive(place) ? real : place;
            return Optional.of(PluginUtils.isolatedPluginSource(opened, shared, PluginClassLoader::new));
        } catch (IOException | RuntimeException e) {
            LOG.warn("{} cannot be read and is left out", place, e);
            return Optional.empty();
        }
    }

    /** Reads no other classes and runs no plugin's code, so that a JVM is replaced quickly. */
    private void load(JsonNode known) {
        Map<Path, Optional<PluginSource>> sources = new HashMap<>();
        for (JsonNode plugin : known) {
            String name = plugin.path("class").asText();
            Path place = Path.of(plugin.path("location").asText());
            sources.computeIfAbsent(place, this::open).ifPresent(source -> {
                try {
                    add(Class.forName(name, false, source.loader()), plugin.path("version").asText());
                } catch (ClassNotFoundException | LinkageError e) {
                    LOG.warn("plugin {} is no longer in {}", name, place, e);
                }
            });
        }
    }

    private void search(PluginSource source) {
        ClassHeads heads = new ClassHeads();
        for (URL url : source.urls()) {
            try {
                heads.add(url);
            } catch (IOException | RuntimeException e) {
                LOG.warn("{} cannot be read and is left out", url, e);
            }
        }
        try (LoaderSwap swap = swap(source.loader())) {
            Set<String> declared = declaredClasses(source);
            for (String name : heads.below(type -> declared.contains(type) || isPluginType(type))) {
                examine(name, source);
            }
        }
    }

    /** Reads the service manifests, which also reveal a plugin whose superclass is in a missing jar. */
    private static Set<String> declaredClasses(PluginSource source) {
        Set<String> names = new TreeSet<>();
        for (Kind kind : Kind.values()) {
            try {
                for (URL manifest : Collections.list(source.loader().getResources(SERVICES + kind.type.getName()))) {
                    try (InputStream in = manifest.openStream()) {
                        new String(in.readAllBytes(), StandardCharsets.UTF_8).lines()
                                .forEach(line -> names.add(line.split("#", 2)[0].strip()));
                    }
                }
            } catch (IOException | RuntimeException e) {
                LOG.warn("a service manifest in {} cannot be read", source.location(), e);
            }
        }
        return names;
    }

    /** Whether this is one of Kafka's plugin interfaces, or one of its classes that implements one, such as JsonConverter. */
    private static boolean isPluginType(String name) {
        try {
            return name.startsWith("org.apache.kafka.")
                    && !kinds(Class.forName(name, false, Plugins.class.getClassLoader())).isEmpty();
        } catch (ClassNotFoundException | LinkageError e) {
            return false;
        }
    }

    private static List<Kind> kinds(Class<?> type) {
        return Stream.of(Kind.values()).filter(kind -> kind.type.isAssignableFrom(type)).toList();
    }

    private void examine(String name, PluginSource source) {
        try {
            Class<?> type = Class.forName(name, false, source.loader());
            // Kafka Connect's own classes are never those of a plugin.
            if (type.getClassLoader() != source.loader()) {
                return;
            }
            Object instance = instance(type, Object.class);
            String version = version(instance);
            for (Kind kind : add(type, version)) {
                ObjectNode entry = described.addObject()
                        .put("class", name)
                        .put("kind", kind.shown)
                        .put("version", version)
                        .put("location", source.location().toString())
                        .put("runs_stages", true);
                addKeys(entry, instance);
            }
        } catch (NoSuchMethodException e) {
            LOG.debug("{} in {} is no plugin: it has no constructor without arguments", name, source.location());
        } catch (Exception | Error e) {
            String failure = LoadFailure.describe(name, source.location(), e);
            LOG.warn("{}", failure, e);
            if (failures.size() < MAX_FAILURES) {
                failures.put(name, failure);
            }
        }
    }

    /** @return the kinds that the class was added as; none if this copy of it is there already. */
    private List<Kind> add(Class<?> type, String version) {
        List<Kind> kinds = findIn(type.getClassLoader(), type.getName()).isPresent() ? List.of() : kinds(type);
        for (Kind kind : kinds) {
            found.add(new PluginDesc<Object>(type, version, kind.pluginType, type.getClassLoader()));
        }
        return kinds;
    }

    private static String version(Object plugin) {
        try {
            if (plugin instanceof Versioned versioned) {
                return String.valueOf(versioned.version());
            }
        } catch (Exception | LinkageError e) {
            LOG.warn("plugin {} does not say which version it has", plugin.getClass().getName(), e);
        }
        return PluginDesc.UNDEFINED_VERSION;
    }

    private static void addKeys(ObjectNode entry, Object plugin) {
        try {
            entry.set("config", Definitions.of(Definitions.declaredBy(plugin)));
        } catch (Exception | LinkageError e) {
            LOG.warn("plugin {} does not say which keys it has", plugin.getClass().getName(), e);
            entry.put("lacks_dependencies", e instanceof NoClassDefFoundError).putArray("config");
        }
    }

    /** The answer to `hello`. */
    ObjectNode describe() {
        return Connection.message("plugins").<ObjectNode>set("plugins", described).set("load_failures", failures);
    }

    PluginDesc<?> find(String className, String version) {
        return lookUp(className, version).orElseThrow(() -> new IllegalArgumentException(
                "version " + version + " of plugin " + className + " is no longer on `plugin.path`"));
    }

    /** The copy of a plugin in the folder or jar of this class loader. */
    Optional<PluginDesc<?>> findIn(ClassLoader loader, String className) {
        return found.stream().filter(plugin -> plugin.loader() == loader && plugin.className().equals(className)).findFirst();
    }

    private Optional<PluginDesc<?>> lookUp(String className, String version) {
        return found.stream()
                .filter(plugin -> plugin.className().equals(className) && plugin.version().equals(version))
                .findFirst();
    }

    static Connector connector(PluginDesc<?> plugin) throws ReflectiveOperationException {
        return instance(plugin.pluginClass(), Connector.class);
    }

    static <T> T instance(Class<?> type, Class<T> wanted) throws ReflectiveOperationException {
        return type.asSubclass(wanted).getDeclaredConstructor().newInstance();
    }

    /** Plugins look for classes by the thread's loader. */
    static LoaderSwap swap(ClassLoader loader) {
        Thread thread = Thread.currentThread();
        LoaderSwap swap = new LoaderSwap(thread.getContextClassLoader());
        thread.setContextClassLoader(loader);
        return swap;
    }

    /**
     * This program's own classes without its service files: a plugin that brings another version of a library would load
     * the parts of ours into it.
     */
    private static final class WithoutServices extends ClassLoader {
        WithoutServices() {
            super(Plugins.class.getClassLoader());
        }

        /** Jersey and Jetty need their service files, so a plugin without its own copy of them sees ours. */
        private static boolean isHidden(String name) {
            if (!name.startsWith(SERVICES)) {
                return false;
            }
            String service = name.substring(SERVICES.length());
            boolean isNeeded = Stream.of("org.glassfish.", "org.eclipse.jetty.", "jakarta.ws.rs.").anyMatch(service::startsWith);
            return !isNeeded || (Thread.currentThread().getContextClassLoader() instanceof PluginClassLoader plugin
                    && plugin.findResource(service.replace('.', '/') + ".class") != null);
        }

        @Override
        public URL getResource(String name) {
            return isHidden(name) ? getPlatformClassLoader().getResource(name) : super.getResource(name);
        }

        @Override
        public Enumeration<URL> getResources(String name) throws IOException {
            if (!isHidden(name)) {
                return super.getResources(name);
            }
            Enumeration<URL> found = getPlatformClassLoader().getResources(name);
            return found == null ? Collections.emptyEnumeration() : found;
        }
    }
}
