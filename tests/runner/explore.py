"""`tests/run explore`: tries new seeds for a given time. A failure prints the fixed case to add."""

from __future__ import annotations

import random
import re
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import cycle
from pathlib import Path

from . import build, nextest, processes
from .programs import run_program
from .selection import EVERYTHING
from .session import Session
from .usage import UsageError, parse_minutes
from .workspace import read_targets

DEFAULT_MINUTES = 30
SEEDS = 2**30
# Property tests are the test functions that have parameters.
PROPERTY_TEST = re.compile(r"#\[test\]\s*fn (\w+)\([^)]")


def print_advice(*lines: str) -> None:
    print("", "To make this a fixed case:", *(f"    {line}" for line in lines), sep="\n")


def try_program(template: str, session: Session, seed: int) -> bool:
    line = template.format(seed=seed)
    has_passed = run_program(session, line.split())
    if not has_passed:
        print_advice("add this line to a suite's runs in tests/suites.ini; `tests/run LINE` repeats it", line)
    return has_passed


def try_simulation(_session: Session, seed: int) -> bool:
    failed_cases: list[str] = []

    def show(line: str) -> None:
        print(line)
        failed_cases.extend(re.findall(r"simulation --seed [0-9]*", line))

    command = [build.tool_path("simulation"), "--from", str(seed), "--seeds", "200"]
    has_passed = build.tool("simulation") and processes.exit_code(*command, on_line=show) == 0
    if not has_passed:
        print_advice("add these lines to the runs of [control] in tests/suites.ini", *failed_cases)
    return has_passed


def try_properties(session: Session, seed: int) -> bool:
    folders = {target.folder for target in read_targets()}
    sources = {source for folder in folders for source in Path(folder).rglob("*.rs")}
    names = {name for source in sources for name in PROPERTY_TEST.findall(source.read_text())}

    print(f"PROPTEST_RNG_SEED={seed}")
    with processes.environment(PROPTEST_RNG_SEED=str(seed)):
        has_passed = nextest.run(session, EVERYTHING, *sorted(names))
    if not has_passed:
        print_advice("commit the `cc` line shown above, in the regression file that is named there")
    return has_passed


def try_fuzzer(_session: Session, seed: int) -> bool:
    parsers = sorted(path.stem for path in Path("tests/fuzz/targets").glob("*.rs"))
    parser = parsers[seed % len(parsers)]

    def show(line: str) -> None:
        # libFuzzer's progress and its dictionary would hide the result.
        if not line.startswith(("#", '"')):
            print(line)

    print(f"fuzzing {parser}")
    has_passed = (
        processes.exit_code("tests/fuzz/run", parser, "60", on_line=show, stderr=subprocess.STDOUT) == 0
    )
    if not has_passed:
        print_advice(
            f"add the input shown above to the parser's unit tests, and its file to tests/fuzz/seeds/{parser}"
        )
    return has_passed


KINDS: dict[str, Callable[[Session, int], bool]] = {
    "properties": try_properties,
    "simulation": try_simulation,
    "oracle": partial(try_program, "oracle --seed {seed} --cases 300"),
    "cluster": partial(try_program, "cluster --seed {seed}"),
    "replicated": partial(try_program, "cluster --seed {seed} --replicated"),
    "convergence": partial(try_program, "convergence --seed {seed} --cases 60"),
    "defaults": partial(try_program, "convergence --defaults --seed {seed} --cases 60"),
    "ordered": partial(try_program, "convergence --ordered --seed {seed} --cases 60"),
    "pairs": partial(try_program, "convergence --ordered --all-pairs --seed {seed} --cases 20"),
    "shaped": partial(try_program, "convergence --shaped --seed {seed} --cases 20"),
    "clickhouse": partial(
        try_program, "convergence --ordered --all-pairs --target clickhouse --seed {seed} --cases 20"
    ),
    "fuzz": try_fuzzer,
}


@dataclass(frozen=True)
class Exploration:
    minutes: int
    kinds: list[str]


def parse_exploration(arguments: Sequence[str]) -> Exploration:
    minutes = DEFAULT_MINUTES
    kinds = []

    words = iter(arguments)
    for word in words:
        if word == "--minutes":
            minutes = parse_minutes(next(words, ""))
        elif word in KINDS:
            kinds.append(word)
        else:
            raise UsageError(f'cannot explore "{word}": choose from {" ".join(KINDS)}')
    return Exploration(minutes, kinds or list(KINDS))


def explore(exploration: Exploration, session: Session) -> None:
    """Every kind runs at least once, and a step that has started is finished."""
    stages = session.stages
    stages.run("build", partial(build.tests, EVERYTHING))

    end = stages.elapsed_seconds + exploration.minutes * 60
    for step, kind in enumerate(cycle(exploration.kinds)):
        if step >= len(exploration.kinds) and stages.elapsed_seconds >= end:
            return
        stages.run(kind, partial(KINDS[kind], session, random.randrange(SEEDS)))
