"""Applies the files in migrations/ that the database has not seen: all of them, or none."""

from pathlib import Path

from database import transaction

with transaction() as cursor:
    cursor.execute("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)")
    for path in sorted(Path("migrations").glob("*.sql")):
        cursor.execute("INSERT INTO migrations VALUES (%s) ON CONFLICT DO NOTHING", [path.name])
        if cursor.rowcount:
            print("applying", path.name)
            cursor.execute(path.read_text())
