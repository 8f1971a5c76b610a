"""Three handlers share the token quota of an API, and each customer has a quota of calls.

Run `python examples/shared_quota.py` from the root of the repository. It starts three nodes and a local service that
refuses every request beyond its quotas with status 429, kills a node, and submits more work than fits.
"""

import argparse
import random
import sys
import tempfile
import threading
import time
import urllib.request
from collections import deque
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from quorate import Client, Limit, handler, new_task
from quorate.cluster.local.dev_broker import START_S
from quorate.cluster.local.local_cluster import LocalCluster

TOKENS = Limit("llm-tokens", rate=90_000, per="minute", weighted=True)
CALLS = Limit("customer-calls", rate=100, per="minute", scope="tenant")
CONNECTIONS = Limit("customer-connections", concurrency=4, scope="tenant")
LARGEST_COST = 5000


def call_api(url: str, customer: str, tokens: int) -> str:
    with urllib.request.urlopen(f"{url}/{customer}/{tokens}", timeout=30) as response:
        return response.read().decode()


@handler(limits=[TOKENS, CALLS, CONNECTIONS], threads=True)
def summarize(url: str, customer: str, tokens: int) -> str:
    return call_api(url, customer, tokens)


@handler(limits=[TOKENS, CALLS, CONNECTIONS], threads=True)
def translate(url: str, customer: str, tokens: int) -> str:
    return call_api(url, customer, tokens)


@handler(limits=[TOKENS, CALLS], threads=True)
def classify(url: str, customer: str, tokens: int) -> str:
    return call_api(url, customer, tokens)


def submit_work(client: Client, url: str, tokens_wanted: float) -> None:
    """Submit tasks of uneven cost. The customer "c0" submits more than its quota of calls allows."""
    chance, tasks = random.Random(1), []
    while tokens_wanted > 0:
        name, typical = chance.choice((("summarize", 400), ("translate", 150), ("classify", 20)))
        tokens = LARGEST_COST if chance.random() < 0.005 else chance.randint(typical // 2, 2 * typical)
        customer = f"c{chance.choice((0, chance.randint(1, 12)))}"
        tasks.append(new_task(name, [url, customer, tokens], tenant=customer, cost=tokens))
        tokens_wanted -= tokens
    client.submit_tasks(tasks)


class Service(ThreadingHTTPServer):
    """The API. It counts the requests of the last 60 seconds, and responds only while `may_respond` is set."""

    request_queue_size = 1000

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.recent: deque[tuple[float, str, int]] = deque()
        self.tokens = self.refused = 0
        self.first_s = float("inf")
        self.may_respond = threading.Event()
        self.may_respond.set()
        self._lock = threading.Lock()

    def admit(self, customer: str, tokens: int) -> bool:
        with self._lock:
            now = time.monotonic()
            while self.recent and self.recent[0][0] <= now - 60:
                self.recent.popleft()
            calls = sum(name == customer for _, name, _ in self.recent)
            if calls >= CALLS.size or sum(used for *_, used in self.recent) + tokens > TOKENS.size:
                self.refused += 1
                return False
            self.recent.append((now, customer, tokens))
            self.tokens += tokens
            self.first_s = min(self.first_s, now)
            return True

    def handle_error(self, *_: object) -> None:
        """Ignore the connections that the killed node drops."""


class Request(BaseHTTPRequestHandler):
    server: Service

    def do_GET(self) -> None:
        _, customer, tokens = self.path.split("/")
        is_admitted = self.server.admit(customer, int(tokens))
        time.sleep(0.05 + int(tokens) / 2000)
        self.server.may_respond.wait()
        self.send_response(HTTPStatus.OK if is_admitted else HTTPStatus.TOO_MANY_REQUESTS)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Log nothing."""


def kill_during_a_call(cluster: LocalCluster, client: Client, service: Service) -> None:
    """Kill the node of a task whose request the service has counted, but not yet answered. The task then runs again.

    No other task is queued yet. One that dies before its request is charged too, because the cluster cannot know
    whether it sent one, and the service's total would then depend on the moment of the kill.
    """
    service.may_respond.clear()
    task = client.options(tenant="c1", cost=LARGEST_COST).submit(summarize, service.url, "c1", LARGEST_COST)
    for _ in range(600):
        if service.tokens and (node := task.status().node):
            print(f"killing {node} while its task calls the service", flush=True)
            cluster.kill(node)
            service.may_respond.set()
            return
        time.sleep(0.1)
    raise TimeoutError("the first task has not called the service")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=int, default=3)
    parser.add_argument("--kafka", help="HOST:PORT of a broker; by default one is started")
    options = parser.parse_args()
    service, quota = Service(), TOKENS.size * options.minutes
    threading.Thread(target=service.serve_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as folder:
        prefix = f"quota{random.getrandbits(32)}"
        cluster = LocalCluster(folder, 3, ["examples.shared_quota"], kafka=options.kafka, prefix=prefix)
        try:
            with Client(",".join(node["api"] for node in cluster.up(START_S)["nodes"])) as client:
                kill_during_a_call(cluster, client, service)
                submit_work(client, service.url, 2 * quota)
                time.sleep(max(0.0, service.first_s + 60 * options.minutes - time.monotonic()))
                used = service.tokens
                for queue in client.queues().queues:
                    print(f"{queue.handler}: {queue.waiting} tasks are queued: {queue.detail}")
        finally:
            cluster.down()
    print(f"used {used:,} of {quota:,} tokens ({used / quota:.1%}); requests refused with 429: {service.refused}")
    return 0 if used >= 0.9 * quota and not service.refused else 1


if __name__ == "__main__":
    sys.exit(main())
