"""Uses tests/services, which installs and runs the servers in the folder `TOWPATH_SERVICES_DIR`."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from . import processes

SERVICES = "tests/services"
PYTHON_MODULE = (SERVICES, "python-tool", "python3", "-B", "-m")
CANNOT_INSTALL = 3


def folder() -> Path:
    return Path(os.environ["TOWPATH_SERVICES_DIR"])


def are_available(test: str, *names: str) -> bool:
    """If a server cannot be installed, the test is listed as not run. Other errors fail it later."""
    return processes.exit_code(SERVICES, "available", test, *names) != CANNOT_INSTALL


def start(*names: str) -> bool:
    return processes.run(SERVICES, "up", *names)


def export_addresses() -> None:
    """Sets the variables that `tests/services env` prints."""
    for path in sorted(folder().glob("*/env")):
        for line in path.read_text().splitlines():
            name, _, value = line.partition("=")
            os.environ[name] = value
            if name == "POSTGRES_CLIENTS":
                os.environ["PATH"] = f"{value}:{os.environ['PATH']}"


def stop_all() -> bool:
    # The output is printed afterwards, so that a closed terminal cannot interrupt the clean-up.
    lines: list[str] = []
    code = processes.exit_code(SERVICES, "down", on_line=lines.append, stderr=subprocess.STDOUT)

    for line in lines:
        if " stopped after " not in line:
            print(line)
    return code == 0


def keep_logs(destination: str) -> None:
    logs = sorted(folder().glob("*/log"))
    for log in logs:
        copy = Path(destination, f"{log.parent.name}.log")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(log, copy)
        copy.chmod(0o644)

    if logs:
        print(f"the servers' logs are in {destination}")


def note_not_run(tests: str) -> None:
    with (folder() / "not-run").open("a") as notes:
        print(f"not run: {tests}", file=notes)


def read_not_run() -> list[str]:
    """The notes of the runner, of tests/services and of the tests, also those in a backup file."""
    texts = (path.read_text() for path in folder().glob("not-run*"))
    return sorted({line for text in texts for line in text.splitlines() if line})
