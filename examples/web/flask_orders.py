"""A Flask service that submits its slow work as tasks, using a module-level client.

The client is created and used before gunicorn forks. Each forked worker then reserves its own task IDs and opens its
own connections.

Run it with `QUORATE_API=10.0.0.1:7001 gunicorn --preload --workers 4 examples.web.flask_orders:app`.
"""

from flask import Flask

from quorate import Client, handler

client = Client()
app = Flask(__name__)


@handler
def fill_cache() -> None:
    """Fill the cache. This task is submitted once each time the service starts."""


@handler
def send_receipt(order: int, to: str) -> str:
    return f"receipt {order} went to {to}"


client.submit(fill_cache)


@app.post("/orders/<int:order>/<to>")
def place_order(order: int, to: str) -> tuple[dict[str, int], int]:
    return {"task": client.submit(send_receipt, order, to).key}, 202
