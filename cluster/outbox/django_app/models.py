"""The model of the outbox table. Django empties only tables that have a model, for example between two tests."""

from __future__ import annotations

from django.db import models

from quorate.cluster.outbox.outbox_table import TABLE


class Row(models.Model):  # type: ignore[misc]
    """One task that awaits submission. `OutboxRow` in `outbox_table.py` documents the columns.

    The outbox itself reads and writes them with SQL, so they must match `OutboxTable.create`.
    """

    id = models.CharField(max_length=32, primary_key=True)
    format = models.IntegerField()
    task_key = models.BigIntegerField(null=True)
    handler = models.TextField()
    arguments = models.BinaryField()
    options = models.TextField()
    submitted_ms = models.BigIntegerField()
    try_ms = models.BigIntegerField(null=True)
    refusals = models.IntegerField()
    error = models.TextField(null=True)

    class Meta:
        db_table = TABLE
        default_permissions = ()
        unique_together = (("try_ms", "id"),)
