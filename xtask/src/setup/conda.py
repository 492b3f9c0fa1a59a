"""Unpacks conda-forge packages without their dependencies.

Usage: conda.py [SUBDIR/]NAME=VERSION[=BUILD_NUMBER] DIRECTORY ...
"""

import asyncio
import os
import platform
import sys
from pathlib import Path

from rattler import Client, Gateway
from rattler.package_streaming import download_and_extract

SUBDIR = "linux-64" if platform.machine() == "x86_64" else f"linux-{platform.machine()}"
ATTEMPTS = 3


async def find(gateway, package):
    subdir, _, package = package.rpartition("/")
    subdir = subdir or SUBDIR
    name, version, *build_number = package.split("=")
    spec = f"{name}=={version}"
    if build_number:
        spec += f"[build_number={build_number[0]}]"

    results = await gateway.query(["conda-forge"], [subdir, "noarch"], [spec], recursive=False)
    records = [record for result in results for record in result if "__win" not in record.depends]
    if not records:
        sys.exit(f"conda-forge does not have {package} for {subdir}")

    # The oldest variant remains the same when others are published.
    return min(records, key=lambda record: record.timestamp)


async def unpack(client, record, directory):
    for attempt in range(1, ATTEMPTS + 1):
        try:
            digest, _ = await download_and_extract(client, record.url, directory, record.sha256)
            break
        except Exception:
            if attempt == ATTEMPTS:
                raise

    if digest != record.sha256:
        sys.exit(f"{record.file_name} has the wrong checksum")


async def main(args):
    gateway = Gateway()
    client = Client()
    for package, directory in zip(args[::2], args[1::2]):
        await unpack(client, await find(gateway, package), Path(directory))


asyncio.run(main(sys.argv[1:]))
# Skip the interpreter shutdown, during which the threads of the library sometimes crash.
os._exit(0)
