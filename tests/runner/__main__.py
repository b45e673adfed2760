"""The entry point of `tests/run`. It exits with 1 after a failure, and with 2 after a usage error."""

from __future__ import annotations

import configparser
import os
import signal
import sys
from collections.abc import Callable
from functools import partial

from . import build
from .commands import parse_command
from .processes import RunError
from .session import Session, run_session
from .suites import read_table
from .usage import UsageError, help_text


def prepare_process() -> None:
    # tests/run sets this variable only for the runner's own interpreter.
    os.environ.pop("PYTHONCOERCECLOCALE", None)
    # Workers in tests must not find the plugins that the developer has installed.
    os.environ["TOWPATH_PLUGIN_DIR"] = ""
    # Before the first stage and during the clean-up, Ctrl-C ends the runner without a traceback.
    if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.SIG_DFL)


def with_tools(work: Callable[[Session], None], session: Session) -> None:
    session.stages.run("tools", build.install_tools)
    work(session)


def main() -> int:
    prepare_process()
    arguments = sys.argv[1:] if any(sys.argv[1:]) else ["default"]
    try:
        table = read_table()
    except configparser.Error as error:
        print(f"error: tests/suites.ini cannot be read: {error}", file=sys.stderr)
        return 1

    if arguments[0] in ("-h", "--help", "help"):
        print(help_text(table.suite_names()))
        return 0

    try:
        return run_session(partial(with_tools, parse_command(arguments, table)))
    except UsageError as error:
        print(f"error: {error}\n\n{help_text(table.suite_names())}", file=sys.stderr)
        return 2
    except RunError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1


try:
    sys.exit(main())
except BrokenPipeError:
    # The reader of the output has ended, as `head` does. The servers are already stopped.
    sys.exit(128 + signal.SIGPIPE)
