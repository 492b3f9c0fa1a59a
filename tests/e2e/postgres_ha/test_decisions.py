"""Unit tests of the template's pure functions."""

import unittest
from datetime import UTC, datetime

from postgres_ha import archive, settings, transfer

DAY = archive.DAY_SECONDS


def segment(timeline: int, position: int) -> str:
    return f"{timeline:08X}{position:016X}"


class Decisions(unittest.TestCase):
    def test_parses_the_bucket_and_never_quotes_its_url(self) -> None:
        bucket = settings.parse_bucket("https://s3.example.com:9000/logs/a/b/")
        self.assertEqual(bucket, settings.Bucket("s3.example.com", 9000, "logs", "a/b"))

        for url in ["http://host/logs", "https://host", "https://id:hunter2@host/logs", "https://host:x/a"]:
            with self.assertRaises(settings.Failure) as raised:
                settings.parse_bucket(url)
            self.assertNotIn("hunter2", str(raised.exception))

    def test_restore_time_needs_a_zone(self) -> None:
        expected = datetime(2027, 1, 8, 12, 30, 5, tzinfo=UTC)
        self.assertEqual(settings.parse_time("2027-01-08 14:30:05+02"), expected)
        for text in ["2027-01-08 14:30:05", "yesterday"]:
            self.assertRaises(settings.Failure, settings.parse_time, text)

    def test_backups_are_weekly_and_daily(self) -> None:
        backups = [{"type": "full", "timestamp": {"stop": 0}}, {"type": "diff", "timestamp": {"stop": DAY}}]
        due = [archive.due_backup(backups, days * DAY, is_forced=False) for days in (1.5, 2.5, 7.5)]
        self.assertEqual(due, [None, "diff", "full"])
        self.assertEqual(archive.due_backup(backups, DAY, is_forced=True), "diff")
        self.assertEqual(archive.due_backup([], 0, is_forced=False), "full")

    def test_finds_the_segments_that_a_failed_primary_has_not_archived(self) -> None:
        local = [segment(1, 4), segment(1, 5), segment(1, 6), "00000002.history"]
        archived = [segment(1, 5), segment(2, 7), "archive.info"]
        self.assertEqual(archive.missing_segments(local, archived), [segment(1, 6)])
        self.assertEqual(archive.missing_segments(local, []), [])

    def test_only_segments_of_ended_timelines_are_superseded(self) -> None:
        histories = ["00000002.history", "0000000A.history"]
        for name in [segment(9, 5), segment(9, 5) + ".partial"]:
            self.assertTrue(archive.is_superseded(name, histories), name)
        for name in [segment(10, 5), "00000002.history"]:
            self.assertFalse(archive.is_superseded(name, histories), name)

    def test_export_omits_internal_roles_but_no_data(self) -> None:
        internal = [b"CREATE ROLE postgres;\n", b"ALTER ROLE replicator WITH LOGIN;\n"]
        kept = [b"CREATE ROLE postgres_reader;\n", b"\\connect app\n", b"CREATE ROLE postgres;\n"]
        self.assertEqual(list(transfer.without_internal_roles(internal + kept)), kept)


if __name__ == "__main__":
    unittest.main()
