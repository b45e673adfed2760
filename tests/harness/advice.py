"""Turns the text of a health reason into the `kcctl` commands that it advises."""

import re
import shlex
from dataclasses import dataclass

Command = list[str]
# Quoted text, or the end of an alternative.
TOKEN = re.compile(r"(?P<set>\b[Ss]et )?`(?P<quoted>[^`]*)`|\. |[,;] or ")
# Acknowledging a loss does not repair it, and other commands only show information.
REPAIRS = ("backfill", "delete", "patch", "reset", "restart", "resume", "resync", "stop", "verify")


@dataclass(frozen=True)
class Reason:
    connector: str
    code: str
    message: str
    fix: str

    def __str__(self) -> str:
        return f"{self.connector} reports {self.code}: {self.message}; fix: {self.fix}"

    def alternatives(self) -> list[list[Command]]:
        """Returns the commands of each fix, in the printed order. A failure has its fix in the message."""
        found: list[list[Command]] = [[]]
        for token in TOKEN.finditer(f"{self.message}. {self.fix}" if self.code == "failed" else self.fix):
            quoted = token["quoted"]
            if quoted is None:
                found.append([])
            elif quoted.startswith("kcctl ") and quoted.split()[1] in REPAIRS:
                found[-1].append(shlex.split(quoted)[1:])
            elif quoted.startswith("--") and found[-1]:
                found[-1][-1] += shlex.split(quoted)
            elif token["set"] and "=" in quoted:
                found[-1].append(["patch", "connector", self.connector, "--set", quoted])
        return [commands for commands in found if commands]
