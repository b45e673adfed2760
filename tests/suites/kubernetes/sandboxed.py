"""The part of the test that runs in the sandbox: it starts the cluster, and runs the steps."""

import os
import pickle
import sys
from itertools import count
from pathlib import Path

from tests.harness.checks import CheckError
from tests.harness.json_http import HttpError
from tests.harness.servers import Servers

from . import servers
from .cluster.node import Node, containerd_client
from .cluster.sandbox import isolate
from .options import Options
from .report import Report
from .scenario import Scenario
from .steps import ON_DEFAULT_RELEASE, STEPS


def run_steps(options: Options, node: Node, kafka: Servers) -> list[str]:
    """Returns the failures. After a step that ends early, the next one gets a new release."""
    report = Report()
    namespaces = (f"test-{number}" for number in count(1))
    scenario = None

    for name in options.steps:
        step = STEPS[name]
        needs_release = step in ON_DEFAULT_RELEASE
        if scenario and not (needs_release and scenario.has_default_release):
            scenario.close()
            scenario = None
        scenario = scenario or Scenario(next(namespaces), options, kafka, report)

        try:
            if needs_release and not scenario.has_default_release:
                scenario.install("install with the default values")
                scenario.has_default_release = True
            step(scenario)
        except (CheckError, HttpError) as error:
            report.fail(f"{name}: {error}; see {scenario.describe()}")
            scenario.has_default_release = False
        node.check_daemons()

    if scenario:
        scenario.close()
    return report.failures


def main() -> None:
    options: Options = pickle.loads(Path(sys.argv[1]).read_bytes())
    state = options.scratch / "state"
    state.mkdir()
    isolate(state, options.logs)
    os.environ["PATH"] = f"{options.programs}:{os.environ['PATH']}"

    node = Node(options.delays)
    node.start()
    containerd_client("images", "import", options.images)

    try:
        failures = run_steps(options, node, servers.start_kafka())
    finally:
        servers.keep_logs()
    if failures:
        sys.exit("\n".join(f"error: {failure}" for failure in failures))


if __name__ == "__main__":
    main()
