"""Tests the selection of suites. A fault in it would skip tests silently."""

import unittest

from .check import unknown_programs
from .suites import Suites, Table
from .workspace import Target

TABLE = """
[paths]
README.md =
db/wire/* = db
db/* = ui db
proto/* = other ...
[default]
e2e = cdc::first
runs = behavior
[db]
crates = db
e2e = cdc::
runs =
    behavior
    # A comment.
    oracle --seed 1
[slow]
changed = no
[ui]
e2e = page::
[other]
"""
TARGETS = [
    Target("db", "db", "lib", "db", has_unit_tests=True),
    Target("wire", "db/wire", "test", "servers", has_unit_tests=False),
    Target("towpath-e2e", "tests/e2e", "test", "e2e", has_unit_tests=False),
]
TESTS = ["cdc::first", "cdc::second", "page::login"]
FILES = ["README.md", "db/wire/a.rs", "proto/a.proto"]


class SuitesTest(unittest.TestCase):
    def test_change_selects_its_crates_and_then_the_most_affected_suites(self) -> None:
        select = Suites(Table(TABLE), TARGETS).for_change
        self.assertEqual(select(["README.md"]), [])
        self.assertEqual(select(["db/a.rs", "db/wire/a.rs"]), ["unit:db", "unit:wire", "db", "ui"])
        self.assertEqual(select(["tests/e2e/tests/e2e/page/form.rs"]), ["unit:towpath-e2e", "ui"])

    def test_unknown_file_or_shared_fixture_selects_every_suite_that_allows_it(self) -> None:
        for path in ["Cargo.lock", "tests/e2e/tests/e2e/cluster.rs"]:
            self.assertEqual(Suites(Table(TABLE), TARGETS).for_file(path), ["db", "ui", "other"])

    def test_ellipsis_selects_the_other_suites_after_the_listed_ones(self) -> None:
        select = Suites(Table(TABLE), TARGETS).for_change
        self.assertEqual(select(["proto/a.proto", "Cargo.lock"]), ["other", "db", "ui"])

    def test_default_builds_no_server_tests_of_crates_and_a_later_suite_runs_only_the_rest(self) -> None:
        suites = Suites(Table(TABLE), TARGETS)
        self.assertEqual(suites.plan(["default"], []).selection.folders, ["db", "tests/e2e"])
        self.assertEqual(suites.plan(["default"], []).selection.cargo_options[-2:], ["--lib", "--test=e2e"])
        rest = suites.plan(["db"], ["default"])
        self.assertEqual(rest.selection.folders, ["db/wire", "tests/e2e"])
        self.assertEqual(rest.runs, ["oracle --seed 1"])
        self.assertEqual(suites.plan(["db"], ["db"]).selection.cargo_options, [])

    def test_check_names_tests_without_a_suite_and_stale_entries(self) -> None:
        self.assertEqual(list(Suites(Table(TABLE), TARGETS).problems(TESTS, FILES)), [])
        new_crate = Target("new", "new", "test", "servers", has_unit_tests=False)
        for table, targets, tests, files, named in [
            (TABLE, [*TARGETS, new_crate], TESTS, FILES, "new::servers"),
            (TABLE, TARGETS, [*TESTS, "new::test"], FILES, "new::test"),
            (TABLE, TARGETS, TESTS[1:], FILES, "cdc::first"),
            (TABLE, TARGETS, TESTS, FILES[1:], "README.md"),
            (TABLE + "run = behavior", TARGETS, TESTS, FILES, "`run`"),
            (TABLE.replace("ui db", "gui db"), TARGETS, TESTS, FILES, "gui"),
            (TABLE.replace("ui db", "slow db"), TARGETS, TESTS, FILES, "slow"),
        ]:
            [problem] = Suites(Table(table), targets).problems(tests, files)
            self.assertIn(named, problem)

    def test_check_names_a_run_without_a_program(self) -> None:
        self.assertEqual(list(unknown_programs(Suites(Table(TABLE), TARGETS))), [])
        [problem] = unknown_programs(Suites(Table(TABLE + "runs = orakel --seed 1"), TARGETS))
        self.assertIn("orakel", problem)
