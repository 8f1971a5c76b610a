"""The settings of one node, as an immutable value that is validated before anything starts.

Each field of `NodeSettings` is the single definition of a setting. The flags of `quorate node`, the `QUORATE_*`
variables and the keys of the config file are derived from it (`cli/derived_options.py`). `about` attaches a field's
help text and the rules that `_check` enforces.
"""

from __future__ import annotations

import re
import tomllib
import unicodedata
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from quorate.cluster.values.configuration.addresses import bound_address
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.configuration.kafka_properties import kafka_access, properties_of_table
from quorate.cluster.values.definition import about, option
from quorate.cluster.values.errors import SettingsError
from quorate.executor import Guarantee
from quorate.executor.internal_api import LogForm, UnreadableFile, read_text_file

RESULT_TTL_S = 86_400.0  # a result that is not fetched within a day is rarely fetched at all
QUEUES_NEED_APP = "--celery-queues needs --celery-app: name the application, as in `celery -A`"
YEAR_S = 366 * 86_400.0
GRACE_MAX_S = 86_400.0
# The switches that the previous release had, and why they are gone. A node that is given one refuses to start.
REMOVED_SWITCHES = {
    "api_tls": "--tls-dir now turns on TLS for every port, unless --insecure is given",
    "strict_takeover": "a takeover now always needs --take-over-topics or `quorate ledger restore`",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """The configuration of a `Node`. Addresses have the form `host:port`.

    Each field is the setting of `quorate node` with the same name; see docs/reference/settings.md.
    """

    listen: str = field(
        metadata=about(
            "HOST:PORT at which other nodes reach this node for Raft. It also identifies the node in the cluster.",
            is_address=True,
        )
    )
    data_dir: Path = field(
        metadata=about("Directory for this node's Raft log and snapshots. Keep it on persistent storage.")
    )
    kafka: str = option("", "Comma-separated HOST:PORT addresses of the Kafka bootstrap brokers.", is_address=True)
    kafka_config: Path | None = option(
        None, "Kafka client properties file in Java format, for TLS and SASL settings. Or set QUORATE_KAFKA_<PROPERTY>."
    )
    kafka_properties: Mapping[str, str] = field(default_factory=dict, repr=False)  # from the environment and [kafka]
    handlers: tuple[str, ...] = option(
        (), "Comma-separated Python modules that declare handlers. They must be installed or in the working directory."
    )
    preload: bool = option(
        False,
        "Import the handler modules once, and fork the worker processes from that process. For slow imports that "
        "start no threads and open no connections.",
    )
    celery_app: str = option("", "Celery application whose tasks to run, as in `celery -A`. Implies --preload.")
    celery_queues: tuple[str, ...] = option(
        (), "Comma-separated Celery queues to consume. Default: all queues that the application declares."
    )
    java: tuple[str, ...] = option((), "Comma-separated JAR files with Java handlers.")
    java_options: tuple[str, ...] = option(
        (), "JVM options for the Java handlers, such as --java-options=-Xmx1g.", are_words=True
    )
    native: tuple[str, ...] = option((), "Comma-separated shared libraries (.so) with C handlers.")
    http: tuple[str, ...] = option((), "Comma-separated NAME=URL pairs of HTTP services to use as handlers.")
    workers_listen: str | None = option(
        None, "HOST:PORT of a separate port for workers, which `workers.proto` needs. Default: none.", is_address=True
    )
    workers_token_file: Path | None = option(
        None,
        "File with the token that authenticates remote workers, as an alternative to client certificates. Or "
        "set QUORATE_WORKERS_TOKEN.",
    )
    peers: tuple[str, ...] = option(
        (),
        "Comma-separated --listen addresses of the cluster's voting nodes. Default: a single-node cluster.",
        is_address=True,
    )
    api: str = option(
        "",
        "HOST:PORT of the gRPC API that clients connect to. Default: the --listen port plus one.",
        is_address=True,
        env="QUORATE_NODE_API",
    )
    submit_port: int = option(
        0,
        "Additional port for faster submits, on the --api host. Clients discover it automatically. 0: any "
        "free port; -1: disabled.",
        between=(-1, 65_535),
    )
    bind: str = option(
        "",
        "Local addresses to bind when they differ from the advertised ones: a HOST for all ports (such as "
        "0.0.0.0), or PORT=HOST:PORT for one mapped port. Separate entries with commas. Default: the "
        "advertised addresses.",
    )
    prefix: str = option("quorate", "Prefix of the Kafka topic names. Must be the same on all nodes.")
    take_over_topics: str = option(
        "",
        "Take over the topics of a stopped cluster and run its tasks. The value is the token from the error message.",
    )
    name: str = option("", "Name of this node in logs, commands and the web UI. Default: derived from --listen.")
    acks: str = option(
        "all",
        "Kafka acknowledgments required before a submit returns: all (all in-sync replicas) or 1 (the partition "
        "leader). With 1, the failure or restart of a broker can lose accepted tasks.",
        one_of=("1", "all"),
    )
    workers: int | None = option(
        None,
        "Worker processes that may run long tasks concurrently; one more is reserved for short tasks. "
        "Default: one per CPU core, at least two.",
        between=(1, 256),
    )
    worker_memory_mb: int | None = option(
        None,
        "Megabytes of memory that each worker process may use, including its subprocesses. A worker that "
        "exceeds this is killed, and its running tasks use an attempt. Default: no limit.",
        between=(32, 10_000_000),
    )
    memory_mb: int | None = option(
        None,
        "Megabytes of memory that the node, its workers and their programs should use together. The node starts "
        "fewer tasks as it approaches this. Default: the limit of its control group or machine.",
        between=(256, 100_000_000),
    )
    # The cluster's name. It has no flag, so only a program that creates a `Node` itself can set it.
    cluster: str = "quorate"
    max_backlog_s: float = option(
        86_400.0,
        "Backpressure threshold: reject submits of a handler whose own queued work is estimated to take longer than this.",
        between=(1.0, YEAR_S),
    )
    cache_mb: int = option(
        256,
        "Megabytes of memory for the arguments of queued tasks. Beyond that, they are read from Kafka again when needed.",
        between=(8, 1_000_000),
    )
    join: bool = option(
        False, "Join the existing cluster named by --peers as a non-voting node. `quorate member add` makes it a voter."
    )
    replace_after_s: float = option(
        0.0,
        "Replace a voter with a non-voting node after it has been unreachable this long. 0: never. Must be "
        "the same on all nodes.",
        between=(0.0, YEAR_S),
    )
    sync: str = option(
        "always",
        "When the Raft log is flushed to disk. always: before a change counts as committed. interval: "
        "faster, but a power failure can lose the last 0.2 s of changes, including task completions. "
        "Must be the same on all nodes.",
        one_of=("always", "interval"),
    )
    guarantee: str = option(
        Guarantee.AT_LEAST_ONCE.value,
        "Delivery guarantee for handlers that do not declare one: at-least-once, exactly-once or "
        "at-most-once. Must be the same on all nodes.",
        one_of=tuple(Guarantee),
    )
    result_ttl_s: float = option(
        RESULT_TTL_S, "How long task results are kept. Must be the same on all nodes.", between=(1.0, YEAR_S)
    )
    history_mb: int = option(
        256,
        "Megabytes of Kafka storage for the history of recent runs. 0: no history. Must be the same on all nodes.",
        between=(0, 1_000_000),
    )
    logs_mb: int = option(
        512,
        "Megabytes of Kafka storage for the logs of tasks: their output, progress and emitted values. 0: no logs. "
        "Must be the same on all nodes.",
        between=(0, 1_000_000),
    )
    tls_dir: Path | None = option(
        None,
        "Directory with this node's TLS certificates: the files of `quorate certs`, or ca.crt, tls.crt and tls.key. "
        "Every port then uses TLS, and callers need a token or, without --api-tokens, a client certificate.",
    )
    api_tokens: Path | None = option(
        None,
        "File of tokens for API authentication. Each line is ROLE NAME TOKEN, where ROLE is read, submit, worker or "
        "operate. Changes need no restart.",
    )
    insecure: bool = option(
        False,
        "Allow addresses other than loopback without TLS. With --tls-dir, turn off TLS on the API, submit and web "
        "ports. Without --api-tokens, anyone who can connect then has full access.",
    )
    entry_points: tuple[str, ...] = option(
        (), "Comma-separated names of `quorate.handlers` entry points to load from installed packages."
    )
    plugins: Path | None = option(
        None,
        "Directory of handler plugins (packages, modules, zip files and wheels). Changes are loaded automatically.",
    )
    no_rollback: bool = option(
        False, "Keep reloaded handlers even if their first runs fail, instead of rolling back. For development."
    )
    grace_s: float | None = option(
        None,
        "How long running tasks may continue after SIGTERM. Default: until they finish, or a second signal arrives.",
        between=(0.0, GRACE_MAX_S),
    )
    log: str = option(
        LogForm.TEXT.value,
        "Log format, also for the output of handlers: text, or json for one object per line.",
        one_of=tuple(LogForm),
    )
    probes: str = option(
        "",
        "HOST:PORT of the HTTP server for the web UI, /metrics, and the /livez and /readyz health checks. "
        "Default: no HTTP server.",
        is_address=True,
    )
    web_proxy_host: str = option(
        "",
        "Host name under which a reverse proxy serves --probes. Only needed without --api-tokens; the port is then "
        "read-only.",
    )
    plugin_key: Path | None = option(
        None, "Ed25519 public key in PEM format. Only plugins signed with the matching private key are loaded."
    )

    def checked(self) -> NodeSettings:
        """Validate the settings and read the Kafka property files.

        Returns:
            A copy in which the defaults that depend on other settings, such as `api` and `name`, are filled in.

        Raises:
            SettingsError: A setting is invalid or conflicts with another. The message names it.
        """
        access = kafka_access(self.kafka, self.kafka_config, self.kafka_properties)
        # The files may be pipes, so checking the result does not read them again.
        settings = replace(self, kafka=access.addresses, kafka_config=None, kafka_properties=access.rotating or {})
        choices: dict[str, Any] = {
            one.name: getattr(self, one.name) for one in fields(self) if "one_of" in one.metadata
        }
        settings = replace(settings, **{name: _lowered(value) for name, value in choices.items()})
        settings.bound(settings.listen)  # raises if `bind` is malformed
        for one in fields(settings):
            _check(f"--{one.name.replace('_', '-')}", getattr(settings, one.name), one.metadata)
        settings = replace(
            settings, api=self.api or _next_port(self.listen), name=self.name or self.listen.replace(":", "-")
        )
        for is_violated, sentence in settings._contradictions():
            if is_violated:
                raise SettingsError(sentence)
        return settings

    def bound(self, address: str) -> str:
        """Return the local address on which this node listens for an advertised address, according to `bind`.

        For internal use.

        Args:
            address: The advertised `host:port`.
        """
        return bound_address(self.bind, address)

    @property
    def submits_at(self) -> tuple[str, int] | None:
        """The submit port's local address and advertised port number, or `None` if the submit port is disabled.

        For internal use.

        The number 0 means that the node chooses a free port and advertises that one.
        """
        if self.submit_port < 0:
            return None
        advertised = f"{self.api.rpartition(':')[0]}:{self.submit_port}"
        bound = self.bound(advertised)
        if bound == advertised:  # `bind` does not apply to this port, so use the API's local host
            bound = f"{self.bound(self.api).rpartition(':')[0]}:{self.submit_port}"
        return bound, self.submit_port

    @property
    def api_tls_dir(self) -> Path | None:
        """The certificates' directory for the API, submit and web ports, or `None` if those do not use TLS.

        For internal use.
        """
        return None if self.insecure else self.tls_dir

    @property
    def kafka_access(self) -> KafkaAccess:
        """The Kafka addresses and client properties. Read this from the result of `checked`."""
        return KafkaAccess.with_properties(self.kafka, self.kafka_properties)

    def _contradictions(self) -> Sequence[tuple[object, str]]:
        """Return pairs of a condition, which is truthy if the settings are invalid, and its error message."""
        missing_files = [
            (f"--{option}", file)
            for option, files in (("java", self.java), ("native", self.native))
            for file in files
            if not Path(file).is_file()
        ]
        unnamed_services = [service for service in self.http if "=" not in service]
        return (
            (self.api == self.listen, f"--api and --listen are both {self.api}: give them different ports"),
            (
                self.workers_listen in (self.listen, self.api),
                f"--workers-listen is {self.workers_listen}, which is already used by --listen or --api: choose another port",
            ),
            (
                self.workers_token_file is not None and self.workers_listen is None,
                "--workers-token-file needs --workers-listen: without it no worker can connect",
            ),
            (
                "/" in self.web_proxy_host or "," in self.web_proxy_host,
                f"--web-proxy-host is {self.web_proxy_host!r}: give one host name, such as ops.example.com",
            ),
            (unnamed_services, f"--http has {(unnamed_services or [''])[0]!r}: expected NAME=URL"),
            (
                self.join and not set(self.peers) - {self.listen},
                "--join needs --peers: give the addresses of nodes in the cluster to join",
            ),
            (self.celery_queues and not self.celery_app, QUEUES_NEED_APP),
            (
                self.plugin_key is not None and self.plugins is None,
                "--plugin-key needs --plugins: give the plugin directory",
            ),
            (missing_files, "{} has {!r}: there is no such file".format(*(missing_files or [("", "")])[0])),
            (
                not self.prefix or not all(c.isalnum() or c in "._-" for c in self.prefix),
                f"--prefix is {self.prefix!r}: use letters, digits, '.', '_' and '-'",
            ),
        )


def _lowered(value: Any) -> Any:
    return value.lower() if isinstance(value, str) else value


def _check(option: str, value: Any, rules: Mapping[str, Any]) -> None:
    """Raise `SettingsError` if the value breaks one of the rules in its field's metadata."""
    if "is_address" in rules:
        addresses = value.split(",") if isinstance(value, str) and value else value  # text, a tuple or None
        for address in addresses or ():
            _port(option, address)
    if "one_of" in rules and value not in rules["one_of"]:
        raise SettingsError(f"{option} is {value!r}: use one of {', '.join(rules['one_of'])}")
    if "between" in rules and value is not None:
        least, most = rules["between"]
        if not least <= value <= most:
            unit = " seconds" if option.endswith("-s") else ""
            raise SettingsError(f"{option} is {value:g}: use {least:g} to {most:g}{unit}")


def _port(option: str, address: str) -> int:
    """Return the port of `host:port`, or raise `SettingsError` for an invalid address."""
    host, _, port = address.rpartition(":")
    if not host or not port.isdigit() or not 0 < int(port) < 65536:
        raise SettingsError(f"{option} has {address!r}: expected host:port")
    return int(port)


def _next_port(listen: str) -> str:
    return f"{listen.rpartition(':')[0]}:{_port('--listen', listen) + 1}"


def _odd_character(text: str, error: Exception) -> str:
    """Return a clause that names the character at which TOML has failed, if it is not ASCII and so may be invisible."""
    if (place := re.search(r"line (\d+), column (\d+)", str(error))) is None:
        return ""
    character = text.split("\n")[int(place[1]) - 1][int(place[2]) - 1 : int(place[2])]
    return "" if character.isascii() else f": replace U+{ord(character):04X} {unicodedata.name(character, '')}".rstrip()


def read_settings(path: Path, known: Set[str], switches: Set[str] = frozenset()) -> dict[str, str]:
    """Return the settings in a TOML file as text, by option name. Raises `SettingsError`.

    Lists become comma-separated text. `switches` are the boolean options among the `known` ones. Entries of the table
    [kafka] get names such as "kafka.sasl.username".
    """
    text = ""
    try:
        found = tomllib.loads(text := read_text_file(path))
    except UnreadableFile as error:
        raise SettingsError(f"--config {path} {error}") from None
    except (ValueError, RecursionError) as error:
        raise SettingsError(f"--config {path} is not valid TOML: {error}{_odd_character(text, error)}") from None
    settings: dict[str, str] = {}
    for name, value in found.items():
        option = name.replace("-", "_")
        if option == "kafka" and isinstance(value, dict):
            properties = properties_of_table(value, f"--config {path}, table [kafka]")
            settings |= {f"kafka.{one}": given for one, given in properties.items()}
            continue
        if option not in known:
            names = ", ".join(sorted(known))
            raise SettingsError(f"--config {path} has unknown setting {name!r}: the settings are {names}")
        if option in switches:
            if not isinstance(value, bool):
                raise SettingsError(f"--config {path}: {name} must be true or false")
            settings[option] = str(value).lower()
        elif isinstance(value, list) and all(isinstance(part, str) for part in value):
            settings[option] = ",".join(value)
        elif isinstance(value, str | int | float) and not isinstance(value, bool):
            settings[option] = str(value)
        else:
            raise SettingsError(f"--config {path}: {name} must be a string, a number or a list of strings")
    return settings
