"""Reads `versions.txt`, and compares it with the manual and with the servers' defaults."""

import re
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
ROOT = FOLDER.parents[2]
PAGE = "docs/start/compatibility.md"
KAFKA = "kafka"
# The version of each server in a round.
Versions = dict[str, str]


def read_rounds() -> dict[str, Versions]:
    lines = (FOLDER / "versions.txt").read_text(encoding="utf-8").splitlines()
    (_, *servers), *rows = (line.split() for line in lines if line and not line.startswith("#"))
    return {
        name: {server: version for server, version in zip(servers, versions, strict=True) if version != "-"}
        for name, *versions in rows
    }


def series(version: str) -> str:
    return ".".join(version.split(".")[:2])


def find_mismatches() -> list[str]:
    rounds = list(read_rounds().values())
    page = (ROOT / PAGE).read_text(encoding="utf-8")
    scripts = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "tests/servers").rglob("*.sh"))
    mismatches = []
    for server, newest in rounds[-1].items():
        tested = {series(each[server]) for each in rounds if server in each}
        listed = ", ".join(sorted(tested, key=lambda version: [int(part) for part in version.split(".")]))
        documented = re.findall(rf"^\| {server}\w* \| (.*?) \|", page, re.IGNORECASE | re.MULTILINE)
        if documented != [listed]:
            mismatches.append(f"{PAGE} needs one row for {server} with `{listed}`, but has {documented}")
        defaults = re.findall(rf"select_version {server.upper()} ([\d.]+)", scripts)
        if defaults != [newest]:
            mismatches.append(f"tests/servers must default to {server} {newest}, but has {defaults}")
    return mismatches
