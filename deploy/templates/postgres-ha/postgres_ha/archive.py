"""The archive of this stack's log and base backups, which pgBackRest encrypts and writes to S3.

See https://pgbackrest.org/command.html.
"""

import json
import logging
import re
import subprocess
import time
from collections.abc import Iterable
from typing import Any, Literal

from .settings import DATA, RUN, Failure, Settings

CONFIG = RUN / "pgbackrest.conf"
SOURCE_CONFIG = RUN / "pgbackrest-source.conf"
CA_FILE = RUN / "archive-ca.pem"
WAL = DATA / "pg_wal"
DAY_SECONDS = 24 * 60 * 60
# A segment's name has 8 digits for the timeline, and 16 for the position.
SEGMENT = re.compile(r"[0-9A-F]{24}")
TIMELINE_DIGITS = 8

# The status codes of `pgbackrest info`.
STATUS_NO_STANZA = 1
STATUS_NO_STANZA_DATA = 3
# The exit code of `pgbackrest archive-push` if the archive has the segment with other contents.
EXIT_DUPLICATE = 45

Backup = dict[str, Any]


def write_config(settings: Settings) -> None:
    CA_FILE.write_text(settings.ca)
    CONFIG.write_text(_config(settings, settings.stack))
    if settings.restore_from:
        SOURCE_CONFIG.write_text(_config(settings, settings.restore_from))


def check_before_founding(settings: Settings) -> None:
    """Fails unless a new database may start. One that has lost its volumes must not come back empty."""
    if _info()["status"]["code"] not in (STATUS_NO_STANZA, STATUS_NO_STANZA_DATA):
        raise Failure(
            f"the bucket already has an archive of a stack named {settings.stack}: install under "
            f"another name, with RESTORE_FROM={settings.stack} to get its data"
        )
    if not settings.restore_from:
        return

    source = _info(f"--config={SOURCE_CONFIG}")
    backups = source["backup"]
    if not backups:
        raise Failure(f"the bucket has no backup of a stack named {settings.restore_from}")

    version = source["db"][-1]["version"]
    if version != settings.version:
        raise Failure(f"the archive is from PostgreSQL {version}: set POSTGRES_VERSION={version}")

    first = min(backup["timestamp"]["stop"] for backup in backups)
    if settings.restore_time and settings.restore_time.timestamp() <= first:
        earliest = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(first + 1))
        raise Failure(f"the archive starts later: set RESTORE_TIME to {earliest} or after")
    if settings.restore_time and settings.restore_time.timestamp() > time.time():
        raise Failure("RESTORE_TIME is in the future: omit it to restore everything")


def restore(settings: Settings) -> None:
    """Fetches a base backup. PostgreSQL then replays the log, and fails if that ends too early."""
    options = [f"--config={SOURCE_CONFIG}", "--log-level-console=info"]
    if settings.restore_time:
        target = settings.restore_time.isoformat(sep=" ")
        options += ["--type=time", f"--target={target}", "--target-action=promote"]
    DATA.mkdir(mode=0o700, exist_ok=True)
    subprocess.run(["pgbackrest", *options, "restore"], check=True)


def create() -> None:
    """Creates the archive, unless it exists."""
    subprocess.run(["pgbackrest", "stanza-create"], check=True)


def back_up_if_due(is_forced: bool) -> None:
    if kind := due_backup(_info()["backup"], time.time(), is_forced):
        logging.info("starting a %s backup", kind)
        subprocess.run(["pgbackrest", f"--type={kind}", "backup"], check=True)
        logging.info("the backup is complete")


def due_backup(backups: list[Backup], now: float, is_forced: bool) -> Literal["full", "diff"] | None:
    """Returns the kind of backup to start: a full one each week, and a differential one each day."""
    full = [backup["timestamp"]["stop"] for backup in backups if backup["type"] == "full"]
    if not full or now - max(full) > 7 * DAY_SECONDS:
        return "full"

    latest = max(backup["timestamp"]["stop"] for backup in backups)
    return "diff" if is_forced or now - latest > DAY_SECONDS else None


def fill_gaps() -> None:
    """Archives the segments that this member received as a replica, and the previous primary did not
    archive. PostgreSQL considers those done."""
    listing = _output("repo-ls", "archive/main", "--recurse").splitlines()
    names = (path.rpartition("/")[2].partition("-")[0] for path in listing)
    done = (path.stem for path in (WAL / "archive_status").glob("*.done"))

    for segment in missing_segments(done, names):
        logging.info("archiving segment %s of an earlier primary", segment)
        # The segment may have been recycled by now, and the backup after a failover covers that.
        subprocess.run(["pgbackrest", "archive-push", WAL / segment], check=False)


def missing_segments(local: Iterable[str], archived: Iterable[str]) -> list[str]:
    """Returns the local segments that the archive lacks, except those from before its start."""
    present = set(filter(SEGMENT.fullmatch, archived))
    start = min((name[TIMELINE_DIGITS:] for name in present), default=None)
    candidates = set(filter(SEGMENT.fullmatch, local)) - present
    return sorted(name for name in candidates if start and name[TIMELINE_DIGITS:] >= start)


def excuse_failure(exit_code: int, name: str) -> None:
    """Fails unless PostgreSQL may skip the file that `pgbackrest archive-push` has rejected."""
    histories = [path.name for path in WAL.glob("*.history")]
    if exit_code != EXIT_DUPLICATE or not is_superseded(name, histories):
        raise Failure(f"failed to archive {name}")
    logging.info("the archive keeps its version of %s, whose timeline has ended", name)


def is_superseded(name: str, histories: Iterable[str]) -> bool:
    """Returns whether a file of the log is a segment of a timeline that has ended.

    After a failover, the members have different versions of the old timeline's last segment, and
    PostgreSQL would retry a rejected one forever. The versions differ only after the switch, from
    where a restore reads the next timeline.
    """
    is_segment = SEGMENT.fullmatch(name.removesuffix(".partial")) is not None
    return is_segment and any(history[:TIMELINE_DIGITS] > name[:TIMELINE_DIGITS] for history in histories)


def backlog_seconds() -> float:
    """Returns the time for which the oldest segment has been waiting for the archive."""
    oldest = now = time.time()
    for marker in (WAL / "archive_status").glob("*.ready"):
        try:
            oldest = min(oldest, marker.stat().st_mtime)
        except FileNotFoundError:
            continue
    return now - oldest


def _info(*options: str) -> Any:
    """Returns the state of an archive. pgBackRest exits with 0 even if it cannot read the bucket."""
    # pgBackRest retries for several times its timeout, which would hide a wrong address for minutes.
    info = json.loads(_output(*options, "--io-timeout=5", "--output=json", "info"))[0]
    if info["status"]["code"] > STATUS_NO_STANZA_DATA:
        reason = info["repo"][0]["status"]["message"].splitlines()[0].rstrip(":")
        raise Failure(f"cannot read the archive: {reason}: check the variables ARCHIVE_*")
    return info


def _output(*arguments: str) -> str:
    return subprocess.run(["pgbackrest", *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


def _config(settings: Settings, stack: str) -> str:
    bucket = settings.bucket
    options = {
        "repo1-type": "s3",
        "repo1-s3-endpoint": bucket.host,
        "repo1-storage-port": bucket.port,
        "repo1-s3-uri-style": "path",
        "repo1-s3-bucket": bucket.name,
        "repo1-s3-region": settings.region,
        "repo1-s3-key": settings.key_id,
        "repo1-s3-key-secret": settings.key,
        "repo1-path": "/" + "/".join(filter(None, [bucket.prefix, stack])),
        "repo1-cipher-type": "aes-256-cbc",
        "repo1-cipher-pass": settings.archive_password,
        "repo1-bundle": "y",
        "repo1-retention-full-type": "time",
        "repo1-retention-full": settings.retention_days,
        "compress-type": "zst",
        "start-fast": "y",
        "io-timeout": 20,
        "lock-path": RUN / "pgbackrest",
        "spool-path": RUN / "pgbackrest-spool",
        "log-level-file": "off",
    }
    if settings.ca:
        options["repo1-storage-ca-file"] = CA_FILE

    lines = [f"{name}={value}" for name, value in options.items()]
    return "\n".join(["[global]", *lines, "[main]", f"pg1-path={DATA}", f"pg1-socket-path={RUN}", ""])
