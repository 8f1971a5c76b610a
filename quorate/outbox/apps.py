"""The Django app `quorate.outbox`."""

from django.apps import AppConfig


class OutboxConfig(AppConfig):  # type: ignore[misc]
    """Provides the migration for the outbox table and the `quorate_outbox` management command."""

    name = "quorate.cluster.outbox.django_app"
    label = "quorate_outbox"
    verbose_name = "Quorate outbox"
