"""Send an SMS exactly once, with a custom check that searches the provider's list of messages.

If a node dies during a run, Quorate calls the *check* to learn whether the SMS was sent, before it runs the task again.
`context.key` is the task's ID, which is the same in every attempt.

Set $SMS_URL. The provider has no idempotency keys and sends every request that it receives. The check can therefore
only observe, and Quorate waits `settle_s` seconds before calling it.
"""

import json
import os
import urllib.parse
import urllib.request

from quorate import Context, checks, handler

URL = os.environ.get("SMS_URL", "https://sms.example.com")


def was_sent(context: Context, to: str, text: str) -> bool | None:
    """Return True if the SMS was sent, False if it was not, or None if that is unknown.

    A check takes the same parameters as its handler. An exception counts as unknown.
    """
    query = urllib.parse.urlencode({"reference": f"shop-{context.key}"})
    with urllib.request.urlopen(f"{URL}/messages?{query}", timeout=10) as answer:
        states = {message["state"] for message in json.load(answer)}
    if "sent" in states:
        return True
    return None if states else False  # a message in any other state may still be sent


sent = checks.callback(was_sent, settle_s=60)  # or by name: checks.callback("examples.checks.sms_callback:was_sent")


@handler(guarantee="exactly-once", check=sent)
def send_sms(context: Context, to: str, text: str) -> None:
    request = urllib.request.Request(
        f"{URL}/messages",
        data=json.dumps({"to": to, "text": text, "reference": f"shop-{context.key}"}).encode(),
        headers={"Content-Type": "application/json"},
    )
    with context.io("sms"), urllib.request.urlopen(request, timeout=10) as answer:
        answer.read()
