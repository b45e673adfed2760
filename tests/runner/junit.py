"""Summarizes nextest's JUnit reports."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

SLOWEST_TESTS = 10
PANIC_LINES = 8
PANIC_WIDTH = 300
PANIC = re.compile(r"thread .* panicked at (.*)")


@dataclass(frozen=True)
class Result:
    test: str
    seconds: float
    # `None` if the test passed.
    panic: list[str] | None


def last_panic(output: Iterable[str]) -> list[str]:
    """The place and the first lines of the last panic, without its backtrace."""
    panic: list[str] = []
    for text in output:
        is_in_panic = False
        for line in text.splitlines():
            if start := PANIC.search(line):
                panic = [start[1]]
                is_in_panic = True
            elif line.startswith(("stack backtrace", "note: run with")):
                is_in_panic = False
            elif is_in_panic and line:
                panic.append(line)
    return [line[:PANIC_WIDTH] for line in panic[:PANIC_LINES]]


def read_results(report: Path) -> list[Result]:
    try:
        cases = ElementTree.parse(report).iter("testcase")
    except (OSError, ElementTree.ParseError) as error:
        # A full disk truncates the report, and the rest of the summary is still needed.
        print(f"note: {report} cannot be read: {error}")
        return []

    results = []
    for case in cases:
        has_failed = any(child.tag in ("failure", "error") for child in case)
        test = f"{case.get('classname')} {case.get('name')}"
        panic = last_panic(child.text or "" for child in case) if has_failed else None
        results.append(Result(test, float(case.get("time", 0)), panic))
    return results


def summarize(results: Sequence[Result]) -> list[str]:
    """Ends with the failures, because CI may keep only the end of the output, which is a backtrace."""
    lines = ["", "the slowest tests:"]
    for result in sorted(results, key=lambda result: result.seconds, reverse=True)[:SLOWEST_TESTS]:
        tenths = int(result.seconds * 10)
        lines.append(f"{tenths / 10:7.1f} s  {result.test}")

    for result in results:
        if result.panic is not None:
            lines += ["", f"failed: {result.test}", *(f"  {line}" for line in result.panic)]
    return lines
