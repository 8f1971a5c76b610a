"""The tasks of the shop. Run them with `quorate up --dir ./here --handlers shop.handlers`."""

import os

import django
from django.utils import timezone

from quorate import handler

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
django.setup()

from shop.models import Order  # noqa: E402 - models can only be imported after setup


@handler
def ship(order_id: int) -> None:
    order = Order.objects.get(pk=order_id)  # it exists, because the task is submitted after the commit
    order.shipped_at = timezone.now()
    order.save(update_fields=["shipped_at"])
