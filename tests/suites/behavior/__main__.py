"""The command line of `tests/run behavior`."""

import argparse
from contextlib import ExitStack
from pathlib import Path

from tests.harness.checks import CheckError, run_test
from tests.harness.cluster import Cluster
from tests.harness.engines import ORDERED_TARGETS
from tests.harness.servers import Servers

from .case_files import load, uncovered
from .recordings import difference, read_recordings, write_recordings
from .trial import Trial


def behavior(arguments: argparse.Namespace, folder: Path) -> None:
    cases, recordings = load(), read_recordings()
    servers = Servers(["kafka", "apicurio", "minio", "azurite", *ORDERED_TARGETS])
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
    failures |= dict.fromkeys(uncovered(cases, plugins), "add a case for it in tests/suites/behavior/cases")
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
