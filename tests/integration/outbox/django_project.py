"""A one-file Django project that places orders: `python django_project.py ENGINE NAME HOST URL API`.

It runs in its own process because Django's settings are global.
"""

from __future__ import annotations

import sys

import django
import pytest
from django.conf import settings
from django.core.management import call_command
from django.core.serializers import deserialize

from quorate import Client, Refused
from quorate.outbox import Outbox

if __name__ == "__main__":
    engine, name, host, url, api = sys.argv[1:]
    database = {"ENGINE": f"django.db.backends.{engine}", "NAME": name, "HOST": host, "USER": "quorate"}
    settings.configure(INSTALLED_APPS=["quorate.outbox"], DATABASES={"default": database}, USE_TZ=True)
    django.setup()

    from django.db import connection, transaction

    outbox = Outbox(Client(api))

    def count_rows() -> int:
        with connection.cursor() as cursor:
            cursor.execute("SELECT count(*) FROM quorate_outbox")
            return int(cursor.fetchone()[0])

    call_command("migrate", "quorate_outbox", "0001", verbosity=0)  # as in 0.2.0
    with transaction.atomic():
        outbox.submit(connection, "ship", url, 4)
    call_command("migrate", verbosity=0)
    call_command("makemigrations", check=True, dry_run=True, verbosity=0)
    assert count_rows() == 1
    assert [one.object.handler for one in deserialize("json", connection.creation.serialize_db_to_string())] == ["ship"]
    call_command("flush", interactive=False, verbosity=0)  # as after each TransactionTestCase
    assert count_rows() == 0

    def order(number: int) -> None:
        with connection.cursor() as cursor:
            cursor.execute("INSERT INTO orders VALUES (%s)", [number])
        outbox.submit(connection, "ship", url, number)

    with transaction.atomic():
        order(1)
        try:
            with transaction.atomic():  # a savepoint
                order(2)
                raise LookupError
        except LookupError:
            order(3)
    with pytest.raises(Refused, match=r"transaction\.atomic\(\)"):
        outbox.submit(connection, "tick")
