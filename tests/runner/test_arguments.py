"""Tests how words of the command line become crates, servers and limits."""

import unittest

from .explore import KINDS, Exploration, parse_exploration
from .programs import convergence_needs
from .selection import EVERYTHING, parse_selection
from .usage import UsageError
from .workspace import Target

TARGETS = [
    Target("db", "plane/db", "lib", "db", has_unit_tests=True),
    Target("db", "plane/db", "bin", "db-tool", has_unit_tests=True),
    Target("db", "plane/db", "test", "servers", has_unit_tests=False),
    Target("wire", "plane/db/wire", "lib", "wire", has_unit_tests=True),
    Target("other-db", "plane/other-db", "lib", "other_db", has_unit_tests=True),
    Target("ctl", "cli/ctl", "bin", "ctl", has_unit_tests=True),
]


class ArgumentsTest(unittest.TestCase):
    def test_area_selects_the_crates_below_a_whole_folder_name(self) -> None:
        selection, rest = parse_selection(["db/", "sink", "-p", "ctl"], TARGETS)
        self.assertEqual(selection.folders, ["plane/db", "plane/db/wire"])
        self.assertEqual(
            " ".join(selection.cargo_options), "-p towpath -p towpath-e2e -p db --test servers -p wire --lib"
        )
        self.assertEqual(rest, ["sink", "-p", "ctl"])

    def test_crate_without_a_library_runs_the_tests_of_its_program(self) -> None:
        selection, _ = parse_selection(["--package", "ctl"], TARGETS)
        self.assertEqual(selection.cargo_options[4:], ["-p", "ctl", "--bin", "ctl"])
        self.assertFalse(selection.includes("plane/db"))

    def test_all_or_an_option_of_nextest_selects_every_crate(self) -> None:
        self.assertEqual(parse_selection(["all", "sink"], TARGETS), (EVERYTHING, ["sink"]))
        self.assertEqual(parse_selection(["--no-capture"], TARGETS), (EVERYTHING, ["--no-capture"]))

    def test_unknown_area_or_crate_is_a_usage_error(self) -> None:
        for arguments in (["d"], ["-p", "plane"], ["db", "-p"]):
            with self.assertRaises(UsageError):
                parse_selection(arguments, TARGETS)

    def test_exploration_takes_known_kinds_and_whole_minutes(self) -> None:
        self.assertEqual(parse_exploration([]), Exploration(30, list(KINDS)))
        self.assertEqual(parse_exploration(["fuzz", "--minutes", "0"]), Exploration(0, ["fuzz"]))
        for arguments in (["--minutes"], ["--minutes", "07"], ["--minutes", "-1"], ["fuz"]):
            with self.assertRaises(UsageError):
                parse_exploration(arguments)

    def test_convergence_installs_only_the_servers_of_its_cases(self) -> None:
        self.assertEqual(convergence_needs(["--ordered", "--no-kafka"]), ["python", "postgres"])
        self.assertIn("mysql", convergence_needs(["--ordered", "--all-pairs"]))
        for target in (["--target", "clickhouse"], ["--target=clickhouse"]):
            self.assertIn("clickhouse", convergence_needs(target))
