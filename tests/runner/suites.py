"""Reads tests/suites.ini for `tests/run`: which suites a change selects, and what they build and run.

Three suites come from the workspace instead: `unit` has all tests without servers, `unit:CRATE` those of one
crate, and `default` adds `unit` to its section.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from configparser import ConfigParser
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from .selection import Selection
from .workspace import E2E, FEATURE_CRATES, ROOT, Target

E2E_SOURCES = "tests/e2e/tests/e2e/"
# How much more a changed file counts for the first of its suites than for the others.
OWN_SUITE_WEIGHT = 10
# At the end of a list in [paths], this stands for all other suites.
OTHERS = "..."


@dataclass(frozen=True)
class Plan:
    """What some suites build and run."""

    selection: Selection
    # nextest's filterset. It is empty if the suites have only `runs`.
    filterset: str
    downloads: list[str]
    runs: list[str]


def e2e_module(path: Path) -> str:
    return path.relative_to(E2E_SOURCES).parts[0].removesuffix(".rs")


def e2e_importers(module: str) -> set[str]:
    sources = (ROOT / E2E_SOURCES).rglob("*.rs")
    return {e2e_module(path.relative_to(ROOT)) for path in sources if f"crate::{module}" in path.read_text()}


class Table(ConfigParser):
    def __init__(self, text: str) -> None:
        super().__init__(interpolation=None)
        self.read_string(text)

    def suite_names(self) -> list[str]:
        return [name for name in self.sections() if name not in ("paths", "default")]

    def optionxform(self, optionstr: str) -> str:
        """Keeps the case of paths."""
        return optionstr


def read_table() -> Table:
    return Table((ROOT / "tests/suites.ini").read_text())


def unique(items: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(items))


def starts_with(prefixes: Iterable[str]) -> str:
    return f"test(/^({'|'.join(prefixes)})/)"


class Suites:
    def __init__(self, table: Table, targets: Sequence[Target]) -> None:
        self.table = table
        self.targets = targets
        self.named = table.suite_names()
        # The suites that `tests/run changed` may select.
        self.selectable = [name for name in self.named if table.getboolean(name, "changed", fallback=True)]

    def lines(self, suites: Sequence[str], key: str) -> list[str]:
        texts = (self.table.get(suite, key, fallback="") for suite in suites)
        return unique(line for text in texts for line in text.splitlines() if line)

    def words(self, suites: Sequence[str], key: str) -> list[str]:
        return unique(" ".join(self.lines(suites, key)).split())

    def executables(self, suites: Sequence[str]) -> set[Target]:
        """The executables whose tests all belong to these suites."""
        areas = self.words(suites, "crates")
        selected = set()
        for target in self.targets:
            is_listed = any(target.is_in(area) for area in areas)
            is_unit = not {"default", "unit", f"unit:{target.crate}"}.isdisjoint(suites)
            if (target.needs_servers and is_listed) or (target.has_unit_tests and (is_listed or is_unit)):
                selected.add(target)
        return selected

    def plan(self, suites: Sequence[str], done: Sequence[str]) -> Plan:
        """What the suites build and run, apart from what the suites in `done` have run."""
        executables = sorted(self.executables(suites) - self.executables(done))
        filters = [f"binary_id(={target.binary_id})" for target in executables]

        passed = tuple(self.words(done, "e2e"))
        if prefixes := [prefix for prefix in self.words(suites, "e2e") if not prefix.startswith(passed)]:
            without_passed = f" - {starts_with(passed)}" if passed else ""
            filters.append(f"(package(={E2E}) & {starts_with(prefixes)}{without_passed})")
            executables += [target for target in self.targets if target.crate == E2E]

        return Plan(
            selection=Selection(unique(target.folder for target in executables), cargo_options(executables)),
            filterset=" | ".join(filters),
            downloads=self.words(suites, "fetch"),
            runs=[line for line in self.lines(suites, "runs") if line not in self.lines(done, "runs")],
        )

    def with_module(self, module: str) -> list[str]:
        return [
            name
            for name in self.named
            if any(word.startswith(f"{module}::") for word in self.words([name], "e2e"))
        ]

    def for_file(self, path: str) -> list[str]:
        if path.startswith(E2E_SOURCES):
            module = e2e_module(Path(path))
            # A module without tests is a fixture, which any test may use.
            modules = [module, *sorted(e2e_importers(module))]
            return unique(name for each in modules for name in self.with_module(each) or self.selectable)
        for patterns, names in self.table["paths"].items():
            if any(fnmatchcase(path, pattern) for pattern in patterns.split()):
                listed = names.split()
                return unique([*listed[:-1], *self.selectable]) if listed[-1:] == [OTHERS] else listed
        return self.selectable

    def for_change(self, paths: Iterable[str]) -> list[str]:
        """The changed crates' own tests, then the suites, the most affected first."""
        crates = set()
        weights: Counter[str] = Counter()
        for path in paths:
            owners = [target for target in self.targets if path.startswith(f"{target.folder}/")]
            if owners:
                crates.add(max(owners, key=lambda target: len(target.folder)).crate)
            names = self.for_file(path)
            weights.update(names)
            if names and names != self.selectable:
                weights[names[0]] += OWN_SUITE_WEIGHT
        return [f"unit:{crate}" for crate in sorted(crates)] + [name for name, _ in weights.most_common()]

    def problems(self, e2e_tests: Sequence[str], files: Sequence[str]) -> Iterable[str]:
        covered = self.executables(self.named)
        for target in self.targets:
            if target.needs_servers and target.crate != E2E and target not in covered:
                yield f"{target.binary_id} belongs to no suite: add {target.folder} to a suite's `crates`"

        prefixes = tuple(self.words(self.named, "e2e"))
        for test in e2e_tests:
            if not test.startswith(prefixes):
                yield f"{test} belongs to no named suite: add its module to a suite's `e2e`"

        for name in ["default", *self.named]:
            for key in set(self.table[name]) - {"crates", "e2e", "runs", "fetch", "changed"}:
                yield f"[{name}] has the unknown key `{key}`: use crates, e2e, runs, fetch or changed"
            for prefix in self.words([name], "e2e"):
                if not any(test.startswith(prefix) for test in e2e_tests):
                    yield f"[{name}] lists {prefix}, which matches no test: correct or remove it"

        for patterns, names in self.table["paths"].items():
            for name in set(names.split()) - {*self.selectable, OTHERS}:
                yield f"[paths] names {name}, which is no suite or has `changed = no`: correct or remove it"
            for pattern in patterns.split():
                if files and not any(fnmatchcase(file, pattern) for file in files):
                    yield f"[paths] lists {pattern}, which matches no file: correct or remove it"


def cargo_options(targets: Sequence[Target]) -> list[str]:
    crates = [*FEATURE_CRATES, *(target.crate for target in targets)] if targets else []
    return unique(f"--package={crate}" for crate in crates) + unique(target.option for target in targets)
