"""Inspect a queue: count and list its tasks, cancel one, and run a delayed one now.

From the root of the repository:

    quorate up --dir /tmp/queues --handlers examples.queues
    python examples/queues.py HOST:PORT

HOST:PORT is the API address of any node, which `quorate up` prints.
"""

import sys
import time

from quorate import Client, handler
from quorate.executor import decode_arguments


@handler
def send_invoice(number: int) -> str:
    return f"invoice {number} was sent"


def inspect_queue(client: Client) -> None:
    client.pause("handler:send_invoice")
    client.options(tenant="ann").submit_many(send_invoice, [(1,), (2,)])
    client.options(tenant="bob").submit(send_invoice, 3)
    tomorrow = client.options(delay_s=86_400).submit(send_invoice, 4)

    for _ in range(60):  # the counts are about a second old
        time.sleep(0.5)
        [queue] = [one for one in client.queues().queues if one.handler == "send_invoice"]
        if queue.waiting == 3:
            break
    print(f"{queue.waiting} waiting, {queue.running} running: {queue.detail}")

    for page in client.unfinished("waiting", handler="send_invoice", tenant="bob", with_arguments=True):
        for task in page.tasks:
            args, _ = decode_arguments(task.arguments or b"")
            print(f"cancelling invoice {args[0]}")
            client.cancel([task.key])

    client.resume("handler:send_invoice")
    client.run_now([tomorrow.key])
    print(tomorrow.result())


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with Client(sys.argv[1]) as cluster_client:
        inspect_queue(cluster_client)
