"""Replaces the data of a replica that cannot continue with it. Patroni would wait forever.

The primary may have removed a part of the log that the replica needs. A former primary then never
accepts a connection after its rewind, and cannot even start if it is stopped in that state.
"""

import json
import logging
import re
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from . import database, patroni
from .settings import DATA

STALL_SECONDS = 60
START_FAILED = "start failed"
# The title of the process that replays the log, which is the only sign of progress without SQL.
REPLAY_TITLE = re.compile(rb"postgres: .*startup +(?:recovering|waiting for) ([0-9A-F]{24})")


class StuckReplica:
    def __init__(self) -> None:
        # The segment at which the replay stands, or `START_FAILED`.
        self.symptom: str | None = None
        self.since = time.monotonic()

    def reset(self) -> None:
        self.symptom = None

    def copy_again_if_stuck(self) -> None:
        """Examines a replica that is not streaming."""
        status = json.loads(patroni.request("/patroni"))
        symptom = START_FAILED if status["state"] == START_FAILED else _replayed_segment()
        # This state also lies between two failed starts.
        if symptom is None and status["state"] == "starting":
            return

        if symptom is None or symptom != self.symptom:
            self.symptom, self.since = symptom, time.monotonic()
        if time.monotonic() - self.since < STALL_SECONDS:
            return

        with database.connect(database.primary()) as cursor:
            # A start can also fail for a reason that a copy does not remove, such as a wrong setting.
            if symptom == START_FAILED and database.has_synchronous_replica(cursor):
                logging.warning("this member cannot start, and two others have all commits: copying its data")
            elif symptom != START_FAILED and not database.has_log_from(cursor, _position(status)):
                logging.warning("the primary no longer has the log that this member needs: copying its data")
            else:
                return
        patroni.request("/reinitialize", {})
        self.reset()


def _replayed_segment() -> str | None:
    for title in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if match := REPLAY_TITLE.match(title.read_bytes()):
                return match[1].decode()
    return None


def _position(status: dict[str, Any]) -> int:
    """Returns the position in the log from which this replica continues."""
    if "xlog" in status:
        return int(max(status["xlog"]["received_location"] or 0, status["xlog"]["replayed_location"] or 0))

    control = subprocess.run(["pg_controldata", DATA], check=True, stdout=subprocess.PIPE, text=True).stdout
    high, low = re.findall(r"REDO location: +([0-9A-F]+)/([0-9A-F]+)", control)[0]
    return int(high, 16) << 32 | int(low, 16)
