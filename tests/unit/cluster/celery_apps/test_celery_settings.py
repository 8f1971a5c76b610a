"""Each broker setting of Celery and Kombu is honored, is harmless, or is refused with its alternative."""

from __future__ import annotations

import re
from pathlib import Path

import kombu
import pytest
from celery import Celery
from celery.app.defaults import NAMESPACES
from kombu import Exchange, Queue
from kombu.transport import redis

from quorate import SettingsError
from quorate.cluster.celery_apps.broker_settings import ALTERNATIVES, HARMLESS_OPTIONS, HONORED_OPTIONS, check_queues
from quorate.cluster.celery_apps.transport import Channel

PAGES = [Path(__file__).parents[4] / page for page in ("docs/use/celery.md", "cluster/celery_apps/README.md")]


def broker(url="quorate://a:1", **settings):
    return kombu.Connection(url, **settings).transport.broker


def test_the_manual_and_the_code_know_every_setting():
    named = set(re.findall(r"`([\w*-]+)`", " ".join(page.read_text() for page in PAGES)))
    families = tuple(name.rstrip("*") for name in named if name.endswith("_*"))
    assert set(redis.SentinelChannel.from_transport_options) <= HONORED_OPTIONS | HARMLESS_OPTIONS
    settings = {f"broker_{name}" for name in NAMESPACES["broker"]}
    missing = (settings | HONORED_OPTIONS | HARMLESS_OPTIONS | ALTERNATIVES.keys()) - named
    assert {name for name in missing if not name.startswith(families)} == set()


@pytest.mark.parametrize("path", ["", "/", "//", "/0", "/0/", "/%2F"])
def test_these_paths_name_the_default_namespace(path):
    assert broker(f"quorate://a:1{path}").qualify("celery") == "celery"


def test_databases_virtual_hosts_and_prefixes_separate_applications():
    brokers = [
        broker(),
        *(broker(f"quorate://a:1/{path}") for path in ("1", "2", "a/b", "a", "a+b")),
        broker(virtual_host="staging"),
        *(broker(f"quorate:///{path}", transport_options={"global_keyprefix": "1"}) for path in ("", "1", "a")),
    ]
    stored = [each.qualify("b/gpu") for each in brokers]
    assert stored[1] == "/1/b/gpu"
    assert [each.own_names(stored) for each in brokers] == [["b/gpu"]] * len(brokers)


def test_a_queue_cannot_reach_into_a_namespace():
    with pytest.raises(SettingsError, match="move /1 to the broker URL"):
        broker().qualify("/1/celery")


@pytest.mark.parametrize(
    ("url", "settings", "advice"),
    [
        ("quorate://a:1/0?ssl_cert_reqs=required", {}, "broker_transport_options"),
        ("quorate://a:1;quorate://b:1", {}, "in one broker URL"),
        ("quorate://a:1", {"ssl": True}, "set QUORATE_CA"),
        ("quorate://a", {"port": 7001}, "in one broker URL"),
        ("quorate://a:1", {"transport_options": {"queue_order_strategy": "fifo"}}, "round_robin, priority, sorted"),
    ],
)
def test_a_setting_that_cannot_be_honored_is_refused(url, settings, advice):
    with pytest.raises(SettingsError, match=advice):
        broker(url, **settings)


def test_only_an_unknown_option_is_logged_and_only_once(caplog):
    for _ in range(2):
        broker(ssl=True, transport_options={"ca": "ca.crt", "visibility_timeout": 9, "global_key_prefix": "a"})
    [message] = caplog.messages
    assert "'global_key_prefix'" in message


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ({"message_ttl": 0}, "expires"),
        ({"max_length": 10}, "max-backlog-s"),
        ({"queue_arguments": {"x-single-active-consumer": True}}, "order key"),
        ({"exchange": Exchange("by", "headers")}, "task_routes"),
    ],
)
def test_a_queue_that_relies_on_rabbitmq_is_refused(options, advice):
    check_queues([Queue("plain", max_priority=9, expires=60, queue_arguments={"x-queue-type": "quorum"})])
    with pytest.raises(SettingsError, match=advice):
        check_queues([Queue("special", **options)])


@pytest.mark.parametrize(
    ("key", "bindings"),
    [
        ("order", ["#", "#.order", "*", "order", "order.#"]),
        ("order.paid", ["#", "order.#", "order.#.paid", "order.*"]),
        ("order.eu.paid", ["#", "order.#", "order.#.paid"]),
        ("orders", ["#", "*"]),
    ],
)
def test_a_topic_exchange_matches_as_on_rabbitmq(key, bindings):
    patterns = ["#", "*", "order", "order.#", "#.order", "order.*", "order.#.paid"]
    with Celery(broker="quorate://a:1", set_as_current=False) as app:
        app.conf.task_queues = [Queue(each, Exchange("events", "topic"), each) for each in patterns]

        def send_task(self):
            return Channel(self.connection_for_write().transport)._queues("events", key)

        assert send_task(app) == bindings
