"""Charge a customer exactly once through a payment API that supports idempotency keys.

If a node dies during a run, Quorate calls the *check* before it runs the task again. This check asks the API whether it
has a charge with the task's idempotency key, which `charged.headers` adds to the handler's request.

Set $PAYMENTS_URL and $PAYMENTS_TOKEN.
"""

import json
import os
import urllib.request

from quorate import Context, checks, handler

URL = os.environ.get("PAYMENTS_URL", "https://payments.example.com")


def credentials() -> dict[str, str]:
    return {"Authorization": f"Bearer {os.environ.get('PAYMENTS_TOKEN', '')}"}


charged = checks.http(f"{URL}/charges/{{idempotency_key}}", headers=credentials)


@handler(guarantee="exactly-once", check=charged)
def charge(context: Context, customer: str, cents: int) -> None:
    """Send the charge. The request is safe to repeat, because the service charges once per idempotency key."""
    request = urllib.request.Request(
        f"{URL}/charges",
        data=json.dumps({"customer": customer, "cents": cents}).encode(),
        headers={"Content-Type": "application/json", **credentials(), **charged.headers(context)},
    )
    with context.io("payments"), urllib.request.urlopen(request, timeout=10) as answer:
        answer.read()
