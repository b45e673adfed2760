"""Tests the summary of nextest's reports."""

import unittest
from pathlib import Path
from tempfile import NamedTemporaryFile

from .junit import read_results, summarize

REPORT = """<testsuites><testsuite>
<testcase name="quick" classname="db" time="0.290"/>
<testcase name="broken" classname="db::servers" time="12.000">
<failure type="test failure">thread 'helper' panicked at src/a.rs:1:1:
an expected panic</failure>
<system-err>thread 'broken' (7) panicked at src/b.rs:2:2:
left: &quot;a&quot; &lt; 1

right: 2
stack backtrace:
   0: frame
</system-err>
</testcase>
</testsuite></testsuites>
"""


class JunitTest(unittest.TestCase):
    def test_summary_has_the_slowest_tests_and_then_the_last_panic_of_each_failure(self) -> None:
        with NamedTemporaryFile() as report:
            Path(report.name).write_text(REPORT)
            lines = summarize(read_results(Path(report.name)))

        self.assertEqual(lines[2:4], ["   12.0 s  db::servers broken", "    0.2 s  db quick"])
        self.assertEqual(
            lines[5:], ["failed: db::servers broken", "  src/b.rs:2:2:", '  left: "a" < 1', "  right: 2"]
        )
