"""Runs a `socketserver` server in a thread."""

import threading
from contextlib import contextmanager


@contextmanager
def serving(server):
    """Serve during the block, and stop even if it fails.

    A thread that is left running polls the number of its closed socket. A later socket that gets this number then keeps
    its port for up to half a second after it is closed, which fails unrelated tests.
    """
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield
    finally:
        server.shutdown()
