"""The gRPC options that remote workers, clients and the servers they connect to have in common.

A NAT or firewall drops an idle connection without telling either end. Pings keep it in use, and replace it if it is lost.
"""

from __future__ import annotations

PING_EVERY_MS = 10_000  # of silence; with the timeout, this is less than a client's default deadline of 30 s
PING_TIMEOUT_MS = 10_000
CONNECT_TIMEOUT_MS = 4000  # shorter than a request's, so that a failure to connect is reported as such
MESSAGE_BYTES_MAX = 16 * 1024 * 1024
_SIZES = (("grpc.max_receive_message_length", MESSAGE_BYTES_MAX), ("grpc.max_send_message_length", MESSAGE_BYTES_MAX))

CLIENT_OPTIONS = (
    *_SIZES,
    ("grpc.enable_http_proxy", 0),  # nodes are addressed directly
    ("grpc.initial_reconnect_backoff_ms", 100),  # a restarted node is found again within a second
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.min_reconnect_backoff_ms", CONNECT_TIMEOUT_MS),  # despite its name, this is the connect timeout
    # Otherwise a new channel shares the connection of an older one in the process, and its failure.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.keepalive_time_ms", PING_EVERY_MS),
    ("grpc.keepalive_timeout_ms", PING_TIMEOUT_MS),
    ("grpc.http2.ping_timeout_ms", PING_TIMEOUT_MS),  # some gRPC versions apply this one to keepalive pings instead
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),  # no limit
)
SERVER_OPTIONS = (
    *_SIZES,
    ("grpc.so_reuseport", 0),  # two nodes on one port must fail, not share it
    # By default, a server disconnects a client that pings this often.
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.min_ping_interval_without_data_ms", PING_EVERY_MS // 2),
)
