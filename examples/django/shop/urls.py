"""POST /orders creates an order; GET /orders/1 reports whether it has been shipped."""

from django.conf import settings
from django.db import connection, transaction
from django.http import HttpRequest, JsonResponse
from django.shortcuts import get_object_or_404
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.http import require_POST

from quorate import Client
from quorate.outbox import Outbox
from shop.models import Order

outbox = Outbox(Client(settings.QUORATE_API))


@csrf_exempt
@require_POST
@transaction.atomic
def create_order(request: HttpRequest) -> JsonResponse:
    order = Order.objects.create(item=request.POST["item"])
    # The outbox stores the task in this transaction, so it is submitted only if the order is committed.
    order.task_key = outbox.submit(connection, "ship", order.id)
    order.save()
    return JsonResponse({"order": order.id, "task": order.task_key})


def show_order(request: HttpRequest, number: int) -> JsonResponse:
    order = get_object_or_404(Order, pk=number)
    return JsonResponse({"item": order.item, "shipped": order.shipped_at is not None})


urlpatterns = [path("orders", create_order), path("orders/<int:number>", show_order)]
