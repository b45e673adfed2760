"""The command line of `tests/run versions`."""

import argparse
import sys

from .listed import find_mismatches, read_rounds

# This check must work without the client libraries that the rounds import.
if sys.argv[1:] == ["--check-docs"]:
    errors = [f"error: {each} (see tests/suites/versions/versions.txt)" for each in find_mismatches()]
    sys.exit("\n".join(errors) or 0)

from tests.harness.checks import run_test

from .rounds import run_rounds

ROUNDS = read_rounds()
NAMES = [*ROUNDS, *dict.fromkeys(server for versions in ROUNDS.values() for server in versions)]


def known_name(text: str) -> str:
    if text not in NAMES:
        raise argparse.ArgumentTypeError(f"choose from {', '.join(NAMES)}")
    return text


parser = argparse.ArgumentParser(
    description="Runs connectors and ordered copies on the servers of tests/suites/versions/versions.txt.",
    epilog="With only --check-docs, it compares that list with the manual and the servers' defaults.",
)
parser.add_argument(
    "names", nargs="*", type=known_name, metavar="NAME", help=f"rounds or servers: {', '.join(NAMES)} (all)"
)
run_test(
    "versions", parser, lambda arguments, folder: run_rounds(arguments.names, arguments.programs, folder)
)
