"""Reads and writes the files in `recorded/`, and compares an output with them."""

import difflib
import re

from .case_files import FOLDER, Case
from .old_defaults import as_before, without_padding

HEADING = re.compile(r"^==== (\w+), written by (.+)\n", re.MULTILINE)
# The release and the output of each case.
Recordings = dict[str, tuple[str, str]]


def read_recordings() -> Recordings:
    recordings = {}
    for path in (FOLDER / "recorded").glob("*.txt"):
        parts = HEADING.split(path.read_text(encoding="utf-8"))
        for name, release, output in zip(parts[1::3], parts[2::3], parts[3::3], strict=True):
            recordings[name] = release, output.rstrip("\n")
    return recordings


def write_recordings(cases: list[Case], recordings: Recordings) -> None:
    for path in {case.recording for case in cases}:
        names = [case.name for case in cases if case.recording == path and case.name in recordings]
        sections = ["==== {}, written by {}\n{}\n".format(name, *recordings[name]) for name in names]
        path.write_text("\n".join(sections), encoding="utf-8")


def difference(recording: tuple[str, str] | None, output: str) -> str:
    if recording is None:
        return "it has no recording: add one with --record"
    release, expected = recording
    before, now = (as_before(text).split("\n") for text in (without_padding(expected), output))
    lines = difflib.unified_diff(before, now, release, "now", n=0, lineterm="")
    return "".join(f"\n{line}" for line in lines)
