"""Finds the plugins and settings that the new release has, and the old release lacks."""

import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from tests.harness.checks import eventually
from tests.harness.json_http import request
from tests.harness.ports import free_address, release

CONNECTOR_KINDS = ("source", "sink")
# The key with which a connector chooses each other kind of plugin, and the prefix of that plugin's settings.
EMBEDDINGS = {
    "converter": ("value.converter", "value.converter."),
    "header_converter": ("header.converter", "header.converter."),
    "transformation": ("transforms.probe.type", "transforms.probe."),
    "predicate": ("predicates.probe.type", "predicates.probe."),
}
CHOICE = "(class)"
EXAMPLES = {"BOOLEAN": "false", "INT": "1", "LONG": "1", "SHORT": "1", "DOUBLE": "1"}
# A value that the old release lacks, for each new key whose default is that release's behavior.
NEW_VALUES = {"table.json.payload.empty.array.behavior": "optional_string"}


@dataclass(frozen=True, order=True)
class Setting:
    kind: str
    plugin: str
    # `CHOICE` stands for the key that chooses the plugin.
    key: str
    example: str = field(compare=False)

    @property
    def connector_key(self) -> str:
        """The key in a connector's configuration."""
        if self.kind in CONNECTOR_KINDS:
            return self.key
        type_key, prefix = EMBEDDINGS[self.kind]
        return type_key if self.key == CHOICE else prefix + self.key

    def config(self, host: dict[str, str]) -> dict[str, str]:
        """Returns a configuration with this setting. `host` is the connector for other kinds of plugins."""
        if self.kind in CONNECTOR_KINDS:
            topics = {"topics": "probe"} if self.kind == "sink" else {}
            return {"connector.class": self.plugin, **topics, self.key: self.example}

        type_key, _ = EMBEDDINGS[self.kind]
        chain, _, rest = type_key.partition(".probe.")
        aliases = {chain: "probe"} if rest else {}
        return host | aliases | {type_key: self.plugin, self.connector_key: self.example}


def read_settings(url: str) -> set[Setting]:
    settings = set()
    for plugin in request("GET", f"{url}/connector-plugins?connectorsOnly=false"):
        kind, name = plugin["type"], plugin["class"]
        definitions = request("GET", f"{url}/connector-plugins/{name}/config")
        if kind in CONNECTOR_KINDS:
            # A validation also defines the keys that the runtime adds to every connector.
            config = Setting(kind, name, "name", "probe").config({})
            validation = request("PUT", f"{url}/connector-plugins/{name}/config/validate", config)
            definitions += [each["definition"] for each in validation["configs"] if each["definition"]]
        else:
            settings.add(Setting(kind, name, CHOICE, name))

        for definition in definitions:
            example = definition["default_value"] or EXAMPLES.get(definition["type"], "probe")
            key = definition["name"]
            settings.add(Setting(kind, name, key, NEW_VALUES.get(key, example)))
    return settings


def settings_of(programs: Path, log: Path) -> set[Setting]:
    """Asks a process of its own, because a cluster with mixed workers answers for only one of them."""
    address = free_address()
    command = [str(programs / "towpath"), "dev", f"--rest-port={address.split(':')[1]}", "--grpc-port=0"]
    release(address)

    with log.open("ab") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            eventually(
                "`towpath dev`'s plugins", lambda: request("GET", f"http://{address}/connector-plugins")
            )
            return read_settings(f"http://{address}")
        finally:
            process.terminate()


def added_settings(old: Path, new: Path, folder: Path) -> list[Setting]:
    """A new converter, transform or predicate is one setting: its keys have no effect unless it is chosen."""
    log = folder / "definitions.log"
    added = settings_of(new, log) - settings_of(old, log)
    new_plugins = {(each.kind, each.plugin) for each in added if each.key == CHOICE}
    return sorted(each for each in added if each.key == CHOICE or (each.kind, each.plugin) not in new_plugins)
