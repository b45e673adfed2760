"""Calls the shell functions that install tools and hold the build settings, through bridge.sh."""

from __future__ import annotations

import os
from tempfile import NamedTemporaryFile

from . import processes

BRIDGE = "tests/runner/bridge.sh"
# Bash sets these variables for itself.
SHELL_VARIABLES = (b"_", b"SHLVL")


def call(function: str, *arguments: str) -> bool:
    return processes.run(BRIDGE, function, *arguments)


def output(function: str, *arguments: str) -> str | None:
    return processes.output(BRIDGE, function, *arguments)


def call_and_export(function: str) -> bool:
    """Calls a function, and sets the variables that it exports for all later programs."""
    with NamedTemporaryFile() as saved:
        if not call("saving_environment", saved.name, function):
            return False
        entries = saved.read().split(b"\0")

    for entry in filter(None, entries):
        name, _, value = entry.partition(b"=")
        if name not in SHELL_VARIABLES:
            os.environb[name] = value
    return True
