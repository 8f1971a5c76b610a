"""Checks the settings that an application has kept from Redis or RabbitMQ. `README.md` lists them."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any

from quorate.cluster.values.errors import SettingsError

HONORED_OPTIONS = frozenset(
    {"token", "ca", "certificate", "timeout_s", "zero_is_highest"}
    | {"global_keyprefix", "queue_order_strategy", "priority_steps", "deadletter_queue"}
    | {"max_retries", "interval_start", "interval_step", "interval_max", "connect_retries_timeout"}
    | {"errback", "callback"}
)
# They tune or repair something that Quorate does not have, or ask for what it always does.
HARMLESS_OPTIONS = frozenset(
    {"visibility_timeout", "ack_emulation", "unacked_key", "unacked_index_key", "unacked_mutex_key"}
    | {"unacked_mutex_expire", "unacked_restore_limit", "unacked_restore_interval", "unacked_restore_throttle"}
    | {"sep", "fanout_prefix", "fanout_patterns", "body_encoding", "polling_interval", "client_name", "max_connections"}
    | {"socket_timeout", "socket_connect_timeout", "socket_keepalive", "socket_keepalive_options", "retry_on_timeout"}
    | {"health_check_interval", "reauth_check_interval"}
    | {"master_name", "min_other_sentinels", "sentinel_kwargs", "sentinel_fanout_compat"}
    | {"confirm_publish", "confirm_timeout", "read_timeout", "write_timeout", "socket_settings", "client_properties"}
    | {"locale", "channel_max", "frame_max", "authentication", "login_response"}
    | {"on_open", "on_blocked", "on_unblocked", "on_tune_ok"}
)
QUEUE_ORDERS = ("round_robin", "priority", "sorted")

_EXPIRES = "give its tasks the option `expires`"
_BACKLOG = "limit the backlog with `quorate limit set max-backlog-s`"
_DEAD_LETTERS = "use Quorate's dead-letter queue, which keeps every rejected task"
# RabbitMQ's arguments of a queue or a consumer that decide whether, or where, a task runs.
ALTERNATIVES = {
    "x-message-ttl": _EXPIRES,
    "x-max-length": _BACKLOG,
    "x-max-length-bytes": _BACKLOG,
    "x-dead-letter-exchange": _DEAD_LETTERS,
    "x-delivery-limit": "use the task's max_retries",
    "x-single-active-consumer": "give its calls an order key",
    "x-priority": "give the preferred workers a queue of their own",
    "exclusive": "give its calls an order key",
}

_log = logging.getLogger(__name__)


def check_options(options: Mapping[str, Any]) -> None:
    """Raise `SettingsError` for an invalid value in `broker_transport_options`, and log each unknown key once."""
    for name in options.keys() - HONORED_OPTIONS - HARMLESS_OPTIONS:
        _warn_once(name)
    if (order := options.get("queue_order_strategy", QUEUE_ORDERS[0])) not in QUEUE_ORDERS:
        raise SettingsError(f"queue_order_strategy is {order!r:.100}: use one of {', '.join(QUEUE_ORDERS)}")


@cache
def _warn_once(name: object) -> None:
    _log.warning("broker_transport_options has the key %r, which means nothing to a quorate:// broker", name)


def check_queues(queues: Iterable[Any]) -> None:
    """Raise `SettingsError` if one of these Kombu queues relies on a feature of RabbitMQ."""
    for queue in queues:
        arguments = {
            "x-message-ttl": queue.message_ttl,
            "x-max-length": queue.max_length,
            "x-max-length-bytes": queue.max_length_bytes,
            "exclusive": queue.exclusive,
            **(queue.queue_arguments or {}),
            **(queue.consumer_arguments or {}),
        }
        for name, value in arguments.items():
            if name in ALTERNATIVES and value is not None and value is not False:
                raise SettingsError(
                    f"queue {queue.name!r} has {name}, which a quorate:// broker cannot honor: remove it, and "
                    f"{ALTERNATIVES[name]}"
                )
        for exchange in filter(None, [queue.exchange, *(each.exchange for each in queue.bindings)]):
            if exchange.type not in ("direct", "topic", "fanout"):
                raise SettingsError(
                    f"exchange {exchange.name!r} has the type {exchange.type!r}, which a quorate:// broker lacks: "
                    "use a direct or topic exchange, or choose the queue in task_routes"
                )
