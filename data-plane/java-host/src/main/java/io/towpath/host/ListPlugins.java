package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.nio.file.Path;

/** Writes the plugins in a folder to its file `plugins.json`, with locations relative to that folder. */
public final class ListPlugins {
    private ListPlugins() {}

    public static void main(String[] arguments) throws IOException {
        Path folder = Path.of(arguments[0]).toRealPath();
        JsonNode hello = Connection.MAPPER.createObjectNode().put("plugin_path", folder.toString());
        JsonNode plugins = new Plugins(hello).describe().get("plugins");
        if (plugins.isEmpty()) {
            throw new IOException("no plugin was found in " + folder);
        }
        for (JsonNode plugin : plugins) {
            Path location = Path.of(plugin.get("location").asText());
            ((ObjectNode) plugin).put("location", folder.relativize(location).toString());
        }
        Connection.MAPPER.writeValue(folder.resolve("plugins.json").toFile(), plugins);
    }
}
