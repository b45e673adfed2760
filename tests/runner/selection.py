"""Translates areas and crate names into the test executables to build and run."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from .usage import UsageError
from .workspace import FEATURE_CRATES, Target


@dataclass(frozen=True)
class Selection:
    """Test executables: the folders of their crates, and the options that select them in cargo."""

    # `None` stands for every crate.
    folders: Sequence[str] | None
    cargo_options: Sequence[str]

    def includes(self, folder: str) -> bool:
        return self.folders is None or folder in self.folders


EVERYTHING = Selection(None, ["--workspace", "--lib", "--bins", "--test", "*"])


def select_folders(folders: Sequence[str], targets: Sequence[Target]) -> Selection:
    """Selects all tests of these crates. Naming a test executable overrides its `test = false`."""
    options = [word for crate in FEATURE_CRATES for word in ("-p", crate)]
    for folder in folders:
        own = [target for target in targets if target.folder == folder]
        crate = own[0].crate
        options += ["-p", crate]
        if not any(target.kind == "lib" for target in own):
            options += ["--bin", crate] if any(target.name == crate for target in own) else []
        options += [word for target in own if target.kind == "test" for word in ("--test", target.name)]

    if any(target.kind == "lib" and target.folder in folders for target in targets):
        options.append("--lib")
    return Selection(folders, options)


def parse_selection(arguments: Sequence[str], targets: Sequence[Target]) -> tuple[Selection, list[str]]:
    """Reads `[AREA] [-p CRATE]... [ARG...]`. Returns the selection, and the arguments for nextest."""
    rest = list(arguments)
    folders: list[str] = []

    if rest[0] == "all":
        del rest[0]
    elif not rest[0].startswith("-"):
        area = rest.pop(0)
        folders = sorted({target.folder for target in targets if target.is_in(area.removesuffix("/"))})
        if not folders:
            raise UsageError(
                f'there is no suite or area "{area}": name only suites, or a folder with crates, '
                f"or use `tests/run all {area}` to filter by name"
            )

    folder_of_crate = {target.crate: target.folder for target in targets}
    while rest and rest[0] in ("-p", "--package"):
        crate = rest[1] if len(rest) > 1 else ""
        if crate not in folder_of_crate:
            raise UsageError(f'there is no crate "{crate}": a name looks like towpath-jdbc')
        folders.append(folder_of_crate[crate])
        del rest[:2]

    return select_folders(folders, targets) if folders else EVERYTHING, rest
