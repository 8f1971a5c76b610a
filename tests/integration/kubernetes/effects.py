"""A service outside the pods in which handlers record their runs and effects, and the handlers that use it."""

from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.integration.kubernetes.kubelet import in_background
from tests.integration.machines.machines import GATEWAY

PORT = 8099
RELEASE_KEY = 0  # no task has it
EFFECT_HANDLERS = f"""
import time, urllib.request
from quorate import Context, Retry

def events(key, new=""):
    with urllib.request.urlopen(f"http://{GATEWAY}:{PORT}/{{key}}/{{new}}", timeout=30) as response:
        return response.read().decode().split()

def has_effect(context: Context):
    return "effect" in events(context.key)

def run_until_released(key):
    events(key, "run")
    while not events({RELEASE_KEY}):
        time.sleep(1)
    events(key, "effect")
    return "finished"

@handler(lane="io-long")
def long(context: Context):
    return run_until_released(context.key)

@handler(lane="io-long", guarantee="exactly-once", check=has_effect)
def long_charge(context: Context):
    return run_until_released(context.key)

@handler(retry=Retry(max_attempts=10, base_s=0.1, cap_s=1))
def flaky(context: Context):
    if len(events(context.key, "run")) <= 2:
        raise ConnectionError("try again")

@handler(retry=Retry(max_attempts=2, base_s=0.1, cap_s=1))
def doomed():
    raise ValueError("this never works")

@handler(guarantee="exactly-once", check=has_effect, settle_s=1, retry=Retry(max_attempts=10, base_s=0.1, cap_s=1))
def charge(context: Context):
    events(context.key, "effect")
    raise ConnectionError("the response was lost")
"""


class Effects:
    """`GET /KEY/EVENT` records an event of a task, unless it is empty, and returns all events of the task."""

    def __init__(self):
        events = self._events = defaultdict(list)

        class Request(BaseHTTPRequestHandler):
            def do_GET(self):
                _, key, new = self.path.split("/")
                events[int(key)].extend(new.split())
                self.send_response(200)
                self.end_headers()
                self.wfile.write(" ".join(events[int(key)]).encode())

            def log_message(self, *_): ...

        in_background(ThreadingHTTPServer((GATEWAY, PORT), Request).serve_forever)

    def of(self, key):
        return list(self._events[key])

    def release(self):
        """Let the long tasks finish."""
        self._events[RELEASE_KEY].append("released")
