"""Installs packages from conda-forge where micromamba is missing. Arguments: PREFIX PACKAGE..."""

import asyncio
import os
import sys

from rattler import VirtualPackage, install, solve


async def main(prefix: str, packages: list[str]) -> None:
    records = await solve(["conda-forge"], packages, virtual_packages=VirtualPackage.detect())
    await install(records, os.path.abspath(prefix), show_progress=False)


asyncio.run(main(sys.argv[1], sys.argv[2:]))
# rattler's threads can abort the process while the interpreter shuts down, so skip that.
os._exit(0)
