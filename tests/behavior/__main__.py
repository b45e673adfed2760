"""The command line of `tests/run behavior`."""

import argparse
import difflib
import re
from contextlib import ExitStack
from pathlib import Path

from tests.convergence.cluster import Cluster
from tests.convergence.engines import TARGETS
from tests.convergence.servers import Servers
from tests.operations.checks import CheckError, run_test

from .case_files import FOLDER, Case, load, uncovered
from .trial import Trial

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
    lines = difflib.unified_diff(expected.split("\n"), output.split("\n"), release, "now", n=0, lineterm="")
    return "".join(f"\n{line}" for line in lines)


def behavior(arguments: argparse.Namespace, folder: Path) -> None:
    cases, recordings = load(), read_recordings()
    servers = Servers(["kafka", "apicurio", "minio", "azurite", *TARGETS])
    kafka = servers.addresses["KAFKA_BOOTSTRAP"]
    # The cluster stops first, so that nothing uses the databases that are dropped.
    with ExitStack() as cleanup, Cluster(arguments.programs, kafka, folder, workers=1) as cluster:
        plugins = cluster.request("GET", "/connector-plugins?connectorsOnly=false")
        trial = Trial(servers, cluster, folder, cleanup)
        outputs = trial.run(cases)
    failures = dict(trial.errors)
    if arguments.record:
        new = {name: (arguments.record, output) for name, output in outputs.items() if name not in failures}
        recordings = new | recordings
        write_recordings(cases, recordings)
    for name, output in outputs.items():
        if found := difference(recordings.get(name), output):
            failures.setdefault(name, found)
    failures |= dict.fromkeys(recordings.keys() - {case.name for case in cases}, "its case is gone")
    failures |= dict.fromkeys(uncovered(cases, plugins), "add a case for it in tests/behavior/cases")
    for name, failure in failures.items():
        print(f"\n{name}: {failure}")
    if failures:
        raise CheckError(f"these cases failed: {', '.join(failures)}")
    print(f"{len(cases)} connectors wrote their recorded output")


parser = argparse.ArgumentParser(description="Compares the output of connectors with that of a release.")
parser.add_argument(
    "--record", metavar="RELEASE", help="record the cases that have no recording; RELEASE names the programs"
)
run_test("behavior", parser, behavior)
