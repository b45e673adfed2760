"""Builds with the settings of build.sh, which deploy/try and tests/check also use."""

from __future__ import annotations

import os
from functools import cache

from . import shell
from .processes import RunError
from .selection import Selection


def target_folder() -> str:
    return os.environ.get("CARGO_TARGET_DIR") or "target"


def install_tools() -> bool:
    """Also exports the variables that every build and test needs."""
    return shell.call_and_export("install_tools")


@cache
def options() -> str:
    """The options of every cargo command, chosen once so that a later installation cannot cause a rebuild."""
    chosen = shell.output("print_options")
    if chosen is None:
        raise RunError("the settings of tests/runner/build.sh cannot be read")
    return chosen


def cargo(*arguments: str) -> bool:
    return shell.call("with_options", options(), "compile", *arguments)


def all_targets() -> bool:
    return shell.call("with_options", options(), "build_all")


def programs() -> bool:
    return shell.call("with_options", options(), "build_programs")


def tests(selection: Selection) -> bool:
    """Builds the test executables, and the programs that they start."""
    if not cargo("test", "--no-run", *selection.cargo_options):
        return False
    if selection.includes("control-plane/raft") and not cargo("build", "--workspace", "--example", "writer"):
        return False
    if selection.includes("tests/e2e"):
        return programs() and cargo("build", "--workspace", "--example", "own_transform")
    return True


def tool(name: str) -> bool:
    """Builds the programs of a suite that is written in Rust."""
    return cargo("build", "--workspace", "--bin", f"towpath-{name}*")


def tool_path(name: str) -> str:
    return f"{target_folder()}/debug/towpath-{name}"
