"""The settings of a member, from its environment and its secrets, and the paths that it uses."""

import os
import re
import socket
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urlsplit

MEMBERS = ("member-1", "member-2", "member-3")
VOLUME = Path("/var/lib/postgresql")
DATA = VOLUME / "data"
# A tmpfs, which is empty at every start.
RUN = Path("/run/postgresql")
SECRETS = Path("/run/secrets")


class Failure(Exception):
    """An error whose message suffices for the user."""


@dataclass(frozen=True)
class Bucket:
    """The place of all archives. Each stack has a directory below `prefix`."""

    host: str
    port: int
    name: str
    prefix: str


@dataclass(frozen=True)
class Settings:
    member: str
    stack: str
    version: str
    bucket: Bucket
    region: str
    key_id: str
    ca: str
    retention_days: int
    restore_from: str
    restore_time: datetime | None
    key: str = field(repr=False)
    archive_password: str = field(repr=False)
    app_password: str = field(repr=False)


def load() -> Settings:
    """Reads and validates the settings."""
    member = socket.gethostname()
    if member not in MEMBERS:
        raise Failure(f"{member} is not one of the three members: scale the service to 3")

    days = os.environ["ARCHIVE_DAYS"]
    if not days.isdecimal() or int(days) < 1:
        raise Failure(f"invalid ARCHIVE_DAYS {days!r}: expected a number of days, such as 14")

    restore_from = os.environ["RESTORE_FROM"]
    restore_time = parse_time(os.environ["RESTORE_TIME"])
    if restore_time and not restore_from:
        raise Failure("RESTORE_TIME needs RESTORE_FROM, the name of the stack to restore")
    if not re.fullmatch(r"(\w[\w.-]*)?", restore_from):
        raise Failure(f"invalid RESTORE_FROM {restore_from!r}: expected the name of a stack")

    return Settings(
        member=member,
        stack=os.environ["STACK"],
        version=os.environ["POSTGRES_VERSION"],
        bucket=parse_bucket(os.environ["ARCHIVE_URL"]),
        region=os.environ["ARCHIVE_REGION"],
        key_id=os.environ["ARCHIVE_KEY_ID"],
        ca=os.environ["ARCHIVE_CA"],
        retention_days=int(days),
        restore_from=restore_from,
        restore_time=restore_time,
        key=read_secret("archive_key"),
        archive_password=read_secret("archive_password"),
        app_password=read_secret("app_password"),
    )


def parse_bucket(url: str) -> Bucket:
    # The message omits the value, which may have a key by mistake.
    invalid = Failure("invalid ARCHIVE_URL: expected https://HOST[:PORT]/BUCKET[/PREFIX]")
    try:
        parts = urlsplit(url)
        port = parts.port or 443
    except ValueError:
        raise invalid from None

    name, _, prefix = parts.path.strip("/").partition("/")
    if parts.scheme != "https" or not parts.hostname or not name or parts.username or parts.query:
        raise invalid
    return Bucket(parts.hostname, port, name, prefix)


def parse_time(text: str) -> datetime | None:
    """Parses RESTORE_TIME. A time without a zone is rejected, because a guess could be hours off."""
    if not text:
        return None

    invalid = Failure(
        f"invalid RESTORE_TIME {text!r}: expected a time with its zone, such as 2027-01-08T14:30:05Z"
    )
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        raise invalid from None
    if time.tzinfo is None:
        raise invalid
    return time.astimezone(UTC)


def read_secret(name: str) -> str:
    value = (SECRETS / name).read_text().strip()
    if not value or "\n" in value:
        raise Failure(f"{name.upper()} must be one line of text, and not empty")
    return value
