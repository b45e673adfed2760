"""Reads the files in `cases/`, in which each section is a connector's configuration.

`{{NAME}}` in a value is a variable of tests/services, or one that `trial.py` defines. The keys below are for
the test, and do not reach the connector:

test.like       an earlier section, whose keys this one inherits
test.records    a source's number of records; if there are two, before and after its database changes
test.read.back  a sink reads this source's records with the same converters
test.input      a sink's records: a file in `inputs/`, or the source whose table `items` it reads
test.output     the kind of a sink's target
test.table      a statement that prepares the target database
test.replicate  the options of an ordered copy that creates the sink; `test.input` is then its source's engine
"""

import configparser
from dataclasses import dataclass
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
READER = {
    "connector.class": "io.confluent.connect.http.HttpSinkConnector",
    "http.api.url": "{{target}}",
    "request.body.format": "json",
    "headers.from.record": "copy",
    "test.output": "http",
}
PLUGIN_KEYS = {
    "source": ("connector.class",),
    "sink": ("connector.class",),
    "converter": ("key.converter", "value.converter"),
    "header_converter": ("header.converter",),
}


@dataclass(frozen=True)
class Case:
    name: str
    recording: Path
    keys: dict[str, str]

    @property
    def is_source(self) -> bool:
        return "test.records" in self.keys

    @property
    def record_counts(self) -> list[int]:
        return [int(count) for count in self.keys["test.records"].split(",")]


class CaseParser(configparser.RawConfigParser):
    def optionxform(self, optionstr: str) -> str:
        return optionstr


def load() -> list[Case]:
    cases: dict[str, Case] = {}
    for path in sorted((FOLDER / "cases").glob("*.ini")):
        parser, recording = CaseParser(delimiters=["="]), FOLDER / "recorded" / f"{path.stem}.txt"
        parser.read(path, encoding="utf-8")
        for name in parser.sections():
            if name in cases:
                raise ValueError(f"{path.name}: another file also has a case {name}")
            keys = dict(parser[name])
            if parent := keys.pop("test.like", None):
                keys = cases[parent].keys | keys
            cases[name] = Case(name, recording, keys)
            if keys.get("test.read.back") == "true":
                converters = {key: value for key, value in keys.items() if ".converter" in key}
                reader = Case(f"{name}_read", recording, READER | converters | {"test.input": name})
                cases[reader.name] = reader
    return list(cases.values())


def uncovered(cases: list[Case], plugins: list[dict[str, str]]) -> list[str]:
    """Returns the connectors and converters that no case names."""
    return [
        f"{plugin['type']} {plugin['class']}"
        for plugin in plugins
        if (keys := PLUGIN_KEYS.get(plugin["type"]))
        and not any(case.keys.get(key) == plugin["class"] for case in cases for key in keys)
    ]
