"""Installs a conda-forge package. Usage: conda.py PACKAGE PREFIX"""

import asyncio
import os
import sys

from rattler import VirtualPackage, install, solve


async def main(package, prefix):
    records = await solve(["conda-forge"], [package], virtual_packages=VirtualPackage.detect())
    await install(records, prefix, show_progress=False)


asyncio.run(main(*sys.argv[1:]))
# Skip the interpreter shutdown, during which the threads of the library sometimes crash.
os._exit(0)
