"""For tests/check: finds the tests that no suite runs, and the stale entries of tests/suites.ini.

Standard input has the list of the end-to-end tests.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterable

from . import processes
from .programs import PROGRAMS
from .suites import Suites, read_table
from .workspace import ROOT, Target, read_targets


def hidden_tests(targets: Iterable[Target]) -> Iterable[str]:
    """Finds tests that were added to a library after it got `test = false`."""
    for target in targets:
        if target.kind == "lib" and not target.has_unit_tests:
            sources = (ROOT / target.folder / "src").rglob("*.rs")
            if any("#[cfg(test)]" in source.read_text() for source in sources):
                yield f"{target.crate} has unit tests that never run: remove `test = false` from its [lib]"


def unknown_programs(suites: Suites) -> Iterable[str]:
    for line in suites.lines(["default", *suites.named], "runs"):
        if line.split()[0] not in PROGRAMS:
            yield f"`{line}` starts no program of tests/runner/programs.py: correct or remove it"


def main() -> None:
    suites = Suites(read_table(), read_targets())
    tests = [line.removesuffix(": test") for line in sys.stdin.read().splitlines() if line.endswith(": test")]
    # A source archive has no list of files.
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    files = (processes.output(*listing, stderr=subprocess.DEVNULL) or "").splitlines()

    in_table = [*suites.problems(tests, files), *unknown_programs(suites)]
    problems = [f"error: tests/suites.ini: {problem}" for problem in in_table]
    problems += [f"error: {problem}" for problem in hidden_tests(suites.targets)]
    if problems:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main()
