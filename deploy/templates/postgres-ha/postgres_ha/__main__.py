"""The command `postgres-ha`. It works in any member, and finds the primary."""

import argparse
import logging
import os
import subprocess
import sys

import psycopg2

from . import archive, database, member, settings, transfer, upkeep


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("postgres-ha")
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    commands.add_parser("psql", help="run psql on the primary as the superuser, with any arguments")
    add = commands.add_parser("add-login", help="add a user for applications; reads its password")
    add.add_argument("user")
    commands.add_parser("remove-login", help="disable a user of applications").add_argument("user")
    commands.add_parser("flush", help="wait until the archive has all commits")
    commands.add_parser("export", help="close the databases to applications, and print a dump")
    commands.add_parser("import", help="read a dump into a new stack")
    commands.add_parser("open", help="let applications connect again after an export")

    # The image, Patroni and PostgreSQL run these, which have no help.
    commands.add_parser("member")
    commands.add_parser("restore")
    commands.add_parser("announce-stop")
    excuse = commands.add_parser("excuse-failure")
    excuse.add_argument("exit_code", type=int)
    excuse.add_argument("file")
    commands.add_parser("finish-bootstrap").add_argument("connection")
    return parser.parse_args(sys.argv[1:2] if sys.argv[1:2] == ["psql"] else None)


def run(arguments: argparse.Namespace) -> None:
    current = settings.load()
    match arguments.command:
        case "psql":
            environment = database.client_environment(database.primary())
            os.execvpe("psql", sys.argv[1:], {"PGDATABASE": database.APP, **environment})
        case "add-login":
            with database.connect(database.primary()) as cursor:
                database.add_login(cursor, arguments.user, sys.stdin.readline().rstrip("\r\n"))
        case "remove-login":
            with database.connect(database.primary()) as cursor:
                database.remove_login(cursor, arguments.user)
        case "flush":
            with database.connect(database.primary()) as cursor:
                database.flush_log(cursor)
        case "export":
            transfer.export(sys.stdout.buffer)
        case "import":
            transfer.load(sys.stdin.buffer, current.app_password)
        case "open":
            transfer.reopen()
        case "member":
            member.run(current)
        case "restore":
            archive.restore(current)
        case "announce-stop":
            upkeep.announce_stop(current.member)
        case "excuse-failure":
            archive.excuse_failure(arguments.exit_code, arguments.file)
        case "finish-bootstrap":
            with database.connect() as cursor:
                database.create_app(cursor, current.app_password)
            archive.create()


def main() -> None:
    logging.basicConfig(format="%(asctime)s postgres-ha: %(message)s", level=logging.INFO)
    try:
        run(parse_arguments())
    except (settings.Failure, OSError, psycopg2.Error, subprocess.CalledProcessError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
