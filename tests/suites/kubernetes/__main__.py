"""The command line of `tests/run kubernetes`."""

import argparse
import pickle
import shutil
import sys
import tempfile
from pathlib import Path

from tests.harness.checks import CheckError, run_test
from tests.suites.image.engines import CHECKOUT

from .cluster.node import SHORT_DELAYS, USUAL_DELAYS
from .cluster.sandbox import run_in_sandbox
from .images import Sources, extract_previous_release, save_images
from .options import Options
from .release import CHART
from .steps import STEPS

# The option that each of these steps needs.
NEEDED_OPTIONS = {"previous-release": "from", "strimzi": "strimzi"}


def select_steps(arguments: argparse.Namespace) -> list[str]:
    unavailable = {name: option for name, option in NEEDED_OPTIONS.items() if not getattr(arguments, option)}
    for name, option in unavailable.items():
        if name in arguments.steps:
            raise CheckError(f"the step {name} needs `--{option}`: see `tests/run kubernetes --help`")
        if not arguments.steps:
            print(f"omitting the step {name}, which needs `--{option}`", flush=True)

    return [name for name in STEPS if name in (arguments.steps or STEPS) and name not in unavailable]


def test(arguments: argparse.Namespace, folder: Path) -> None:
    steps = select_steps(arguments)
    # The containers' files need more room than the system's temporary folder may have.
    with tempfile.TemporaryDirectory(prefix="scratch-", dir=folder.parent) as scratch:
        options = Options(
            steps=steps,
            programs=arguments.programs.resolve(),
            # A copy, so that an edit does not change a running test.
            chart=shutil.copytree(arguments.chart, Path(scratch, "chart")),
            strimzi=arguments.strimzi and arguments.strimzi.resolve(),
            delays=USUAL_DELAYS if arguments.usual_delays else SHORT_DELAYS,
            logs=folder,
            scratch=Path(scratch),
        )

        previous = None
        if "previous-release" in steps:
            extract_previous_release(options.previous_checkout)
            previous = Sources(getattr(arguments, "from"), options.previous_checkout)
        save_images(options.images, Sources(options.programs, CHECKOUT), previous)

        saved = options.scratch / "options"
        saved.write_bytes(pickle.dumps(options))
        if run_in_sandbox([sys.executable, "-B", "-m", f"{__package__}.sandboxed", str(saved)]):
            raise CheckError(f"the kubernetes test failed; the pods' logs are in {folder}/kept")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description="Operates the Helm chart on a cluster of one node, while numbered records flow.",
        epilog="steps:\n" + "\n".join(f"  {name:<24}{step.__doc__}" for name, step in STEPS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("steps", nargs="*", choices=list(STEPS), metavar="STEP", help="default: all")
    parser.add_argument("--chart", type=Path, default=CHECKOUT / CHART, help="the chart to test")
    parser.add_argument(
        "--from", type=Path, metavar="DIR", help="the previous release's programs; tests/run builds them"
    )
    parser.add_argument(
        "--strimzi",
        type=Path,
        metavar="DIR",
        help="a folder with the jars of Strimzi's cluster operator in lib/, and its release's install/",
    )
    parser.add_argument(
        "--usual-delays",
        action="store_true",
        help="cache DNS answers for 30 s and refresh volumes every 60 s, as most clusters do; default: 5 s",
    )
    run_test("kubernetes", parser, test)
