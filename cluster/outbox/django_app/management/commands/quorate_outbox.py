"""`manage.py quorate_outbox`: runs the project's outbox relay until SIGTERM or Ctrl-C.

The relay submits the tasks that the application has committed to its outbox table.
"""

from __future__ import annotations

import os
from typing import Any

from django.conf import settings
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import DEFAULT_DB_ALIAS, connections

from quorate.cluster.client.client import Client
from quorate.cluster.outbox.outbox import Outbox
from quorate.cluster.values.errors import SettingsError


class Command(BaseCommand):  # type: ignore[misc]
    help = "Run the outbox relay: submit this project's committed tasks until SIGTERM or Ctrl-C."

    def add_arguments(self, parser: CommandParser) -> None:
        default_api = getattr(settings, "QUORATE_API", "") or os.environ.get("QUORATE_API", "")
        parser.add_argument(
            "--api", default=default_api, help="API addresses of nodes; default: settings.QUORATE_API, or $QUORATE_API."
        )
        parser.add_argument("--database", default=DEFAULT_DB_ALIAS, help="The database's alias in DATABASES.")

    def handle(self, *args: Any, api: str, database: str, **options: Any) -> None:
        def connect() -> Any:
            connection = connections[database].copy()
            connection.set_autocommit(False)  # keeps a batch of rows locked, so that other relays skip it
            return connection

        if database not in connections:
            raise CommandError(f"--database {database} is not in DATABASES: use one of {', '.join(connections)}")
        try:
            client = Client(api)
        except SettingsError as error:
            raise CommandError(str(error)) from None
        with client:
            self.stdout.write(f"relaying tasks from the outbox of database {database!r}")
            Outbox(client).relay(connect).run()
