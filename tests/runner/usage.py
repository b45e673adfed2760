"""The help text, and the errors of a command line."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from pathlib import Path

WIDTH = 120


class UsageError(Exception):
    """The command line is wrong. Nothing has been started."""


def help_text(suites: Sequence[str]) -> str:
    commands = Path(__file__).with_name("usage.txt").read_text()
    return f"{commands}\n{textwrap.fill(' '.join(['suites:', *suites]), WIDTH)}"


def parse_minutes(word: str) -> int:
    if not (word.isascii() and word.isdigit() and word == str(int(word))):
        raise UsageError(f'--minutes needs a whole number, not "{word}"')
    return int(word)
