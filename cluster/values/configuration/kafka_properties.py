"""Parses and validates the Kafka client properties that operators set.

Properties come from a Java properties file, a table in the node's config file, and the environment. They use
librdkafka's names, which mostly match Java's. Java-only forms, such as `sasl.jaas.config`, are translated.
A property `x.file` names a file that holds the value of `x`, such as a password.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from quorate.cluster.values.configuration.kafka_access import (
    REMOVE_QUOTES,
    TOKEN_FUNCTION,
    KafkaAccess,
    RotatingProperties,
    is_quoted,
)
from quorate.cluster.values.errors import SettingsError
from quorate.executor.internal_api import UnreadableFile, read_text_file

ENVIRONMENT = "QUORATE_KAFKA_"  # the prefix of environment variables that set properties
SEE_DOCS = "see docs/operate/kafka.md"
INVALID_ESCAPE = r"has an invalid \u escape or half of a surrogate pair: correct it, or double a literal backslash"
NAME = re.compile(r"[a-z][a-z0-9_]*(\.[a-z0-9_]+)*")
# Not properties: Kubernetes sets QUORATE_KAFKA_SERVICE_HOST and the like if there is a service named "quorate-kafka".
KUBERNETES_VARIABLE = re.compile(
    r"(.+_)?(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)"
)
# The prefixes of the properties that a running node reads again.
CREDENTIALS = ("sasl.username", "sasl.password", "sasl.oauthbearer.client.", "ssl.ca.", "ssl.certificate.", "ssl.key")
ALIASES = {"sasl.mechanism": "sasl.mechanisms", "metadata.broker.list": "bootstrap.servers"}
IGNORED = (  # common in generated files, but only of use to Java clients or to members of a consumer group
    "key.serializer",
    "value.serializer",
    "key.deserializer",
    "value.deserializer",
    "sasl.login.callback.handler.class",
    "session.timeout.ms",
    "buffer.memory",
    "default.api.timeout.ms",
    "exclude.internal.topics",
    "fetch.max.wait.ms",
    "max.block.ms",
    "metadata.max.idle.ms",
    "metric.reporters",
    "receive.buffer.bytes",
    "send.buffer.bytes",
)
# Also ignored: the settings of Schema Registry clients, and the Java client's metrics.
IGNORED_PREFIXES = ("schema.registry.", "basic.auth.", "bearer.auth.", "metrics.")
# The `name=value` options in `sasl.jaas.config`, and the librdkafka properties that they become.
JAAS_OPTION = re.compile(r"""(\w+)\s*=\s*("(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s;]+)""")
JAAS_EXTENSION = "extension_"  # the prefix of SASL extensions, such as Confluent Cloud's logical cluster
JAAS_PROPERTIES = {
    "username": "sasl.username",
    "password": "sasl.password",
    "clientId": "sasl.oauthbearer.client.id",
    "clientSecret": "sasl.oauthbearer.client.secret",
    "scope": "sasl.oauthbearer.scope",
}

# The properties that operators may not set, by the reason that the error message gives.
_REFUSED_BY_REASON = {
    "use `--acks` for submits; all other writes wait for all in-sync replicas": "acks request.required.acks",
    "nodes depend on it to know which records Kafka has stored": (
        "enable.idempotence enable.gapless.guarantee transactional.id retries message.send.max.retries "
        "message.timeout.ms delivery.timeout.ms delivery.report.only.error enabled_events test.mock.num.brokers"
    ),
    "related tasks must be stored in the same partition": "partitioner",
    "nodes join no consumer group, and choose the groups that store their offsets": (
        "group.id group.instance.id group.protocol group.protocol.type group.remote.assignor "
        "partition.assignment.strategy heartbeat.interval.ms max.poll.interval.ms"
    ),
    "an offset is committed only after a quorum has marked its task": (
        "enable.auto.commit auto.commit.interval.ms enable.auto.offset.store offset.store.method auto.offset.reset "
        "enable.partition.eof"
    ),
    "nodes create and configure their own topics": (
        "allow.auto.create.topics topic.metadata.refresh.interval.ms metadata.max.age.ms"
    ),
}
REFUSED = {name: reason for reason, names in _REFUSED_BY_REASON.items() for name in names.split()}


def kafka_access(addresses: str, file: Path | None, properties: Mapping[str, str]) -> KafkaAccess:
    """Merge the Kafka settings. Raises `SettingsError`.

    `properties` override those in `file`, and `addresses` overrides `bootstrap.servers` in both.
    """
    if isinstance(properties, RotatingProperties) and file is None and addresses:  # the result of an earlier call
        return KafkaAccess.with_properties(addresses, properties)
    of_file = read_properties_file(file) if file is not None else {}
    merged = overlaid(of_file, properties)
    refused = [f"{name} ({why})" for name, why in REFUSED.items() if name in merged or f"{name}.file" in merged]
    if refused:
        raise SettingsError(f"Quorate sets these Kafka properties itself, so remove them: {'; '.join(refused)}")
    found = dict(_with_files_read(merged))
    bootstrap_servers = found.pop("bootstrap.servers", "")
    if not addresses and is_quoted(bootstrap_servers):
        raise SettingsError(f"bootstrap.servers is not a list of addresses: {REMOVE_QUOTES}")
    addresses = ",".join(part.strip() for part in (addresses or bootstrap_servers).split(",") if part.strip())
    if not addresses:
        raise SettingsError(
            "no Kafka broker given: pass --kafka H:P[,H:P], or set `bootstrap.servers` in --kafka-config"
        )
    if TOKEN_FUNCTION in found and (
        found.get("sasl.mechanisms") != "OAUTHBEARER" or "sasl.oauthbearer.method" in found
    ):
        raise SettingsError(f"{TOKEN_FUNCTION} needs sasl.mechanism=OAUTHBEARER, and no sasl.oauthbearer.method")
    read_again = partial(_read_again, found, file, of_file, dict(properties))
    return KafkaAccess.with_properties(addresses, RotatingProperties(found, read_again))


def _read_again(
    first: Mapping[str, str], file: Path | None, of_file: Mapping[str, str], properties: Mapping[str, str]
) -> dict[str, str]:
    """Return the `first` properties with the credentials that the files hold now. A pipe is not read again."""
    merged = overlaid(read_properties_file(file) if file is not None and _is_regular(file) else of_file, properties)
    credentials = {
        name: value
        for name, value in merged.items()
        if name.removesuffix(".file") in first and name.startswith(CREDENTIALS)
        if not name.endswith(".file") or _is_regular(Path(value))
    }
    return {**first, **dict(_with_files_read(credentials))}


def _is_regular(path: Path) -> bool:
    try:
        return path.is_file()
    except OSError:
        return False


def overlaid(properties: Mapping[str, str], overrides: Mapping[str, str]) -> dict[str, str]:
    """Merge properties. `overrides` also overrides aliases and `.file` variants. Raises `SettingsError`."""
    merged = _translated(properties)
    for name, value in _translated(overrides).items():
        # `x.file` names a file that holds the value of `x`, so each of the two replaces the other.
        counterpart = name.removesuffix(".file") if name.endswith(".file") else f"{name}.file"
        merged.pop(counterpart, None)
        merged[name] = value
    return merged


def properties_of_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the properties in the environment, such as `sasl.username` from QUORATE_KAFKA_SASL_USERNAME.

    QUORATE_KAFKA_CONFIG is not a property: it names the properties file.
    """
    found: dict[str, str] = {}
    for variable, value in environment.items():
        name = variable.removeprefix(ENVIRONMENT)
        has_prefix = name != variable
        if not has_prefix or name == "CONFIG" or not value or KUBERNETES_VARIABLE.fullmatch(name):
            continue
        # Underscores stand for dots, except in librdkafka's `log_level`.
        found["log_level" if name == "LOG_LEVEL" else _checked_name(name.lower().replace("_", "."), variable)] = value
    return found


def properties_of_table(table: Mapping[str, Any], where: str, prefix: str = "") -> dict[str, str]:
    """Flatten a TOML table, in which `sasl.username = "x"` is a nested table. Raises `SettingsError`."""
    found: dict[str, str] = {}
    for part, value in table.items():
        name = prefix + part
        if isinstance(value, Mapping):
            found |= properties_of_table(value, where, f"{name}.")
        elif isinstance(value, bool):
            found[_checked_name(name, where)] = str(value).lower()
        elif isinstance(value, str | int):
            found[_checked_name(name, where)] = str(value)
        else:
            raise SettingsError(f"{where}: {name} must be text, a whole number, true or false")
    return found


def read_properties_file(path: Path) -> dict[str, str]:
    """Parse a Java properties file. Raises `SettingsError`, which names the line but never quotes its value."""
    import javaproperties  # imported late, because it loads XML and HTTP modules that most commands do not need

    try:
        text = read_text_file(path)
    except UnreadableFile as error:
        raise SettingsError(f"--kafka-config {path} {error}") from None
    found: dict[str, str] = {}
    number = 1
    try:
        for element in javaproperties.parse(text):
            if isinstance(element, javaproperties.KeyValue):
                name = _checked_name(element.key, f"--kafka-config {path}, line {number}")
                found[name] = element.value.strip().encode().decode()  # refuses half of a surrogate pair
            number += len(element.source.encode().splitlines())
    except (javaproperties.InvalidUEscapeError, UnicodeEncodeError):
        raise SettingsError(f"--kafka-config {path}, line {number} {INVALID_ESCAPE}") from None
    return found


def _unquoted(value: str) -> str:
    """Return the value of an option in `sasl.jaas.config`."""
    import javaproperties

    try:
        return javaproperties.unescape(value[1:-1]).encode().decode() if value[0] in "\"'" else value
    except (javaproperties.InvalidUEscapeError, UnicodeEncodeError):
        raise SettingsError(f"sasl.jaas.config {INVALID_ESCAPE}") from None


def _checked_name(name: str, where: str) -> str:
    if NAME.fullmatch(name):
        return name
    if NAME.fullmatch(name.lower()):
        raise SettingsError(f"{where}: {name!r} must be in lower case, as in {name.lower()!r}")
    raise SettingsError(f"{where} is not a property: expected a name such as sasl.username, and its value")


def _translated(properties: Mapping[str, str]) -> dict[str, str]:
    """Translate properties to librdkafka's names. Raises `SettingsError`."""
    found = {
        ALIASES.get(name, name): value
        for name, value in properties.items()
        if name not in IGNORED and not name.startswith(IGNORED_PREFIXES)
    }
    if "sasl.mechanisms" in found:  # librdkafka accepts lower case for its other choices, but not for this one
        found["sasl.mechanisms"] = found["sasl.mechanisms"].upper()
    if found.get("ssl.endpoint.identification.algorithm") == "":
        found["ssl.endpoint.identification.algorithm"] = "none"  # Java disables it with an empty value
    login = found.pop("sasl.jaas.config", None)
    if login is not None:
        options = {name: _unquoted(value) for name, value in JAAS_OPTION.findall(login)}
        if not options.keys() & {"username", "clientId"}:
            raise SettingsError(f"sasl.jaas.config names no user that Quorate can use: set sasl.username; {SEE_DOCS}")
        if "clientId" in options:
            found.setdefault("sasl.oauthbearer.method", "oidc")
        found |= {JAAS_PROPERTIES[name]: value for name, value in options.items() if name in JAAS_PROPERTIES}
        extensions = [f"{name}={value}" for name, value in options.items() if name.startswith(JAAS_EXTENSION)]
        if extensions:
            found.setdefault("sasl.oauthbearer.extensions", ",".join(one[len(JAAS_EXTENSION) :] for one in extensions))
    return found


def _with_files_read(properties: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Replace each property `x.file` with `x`, read from that file.

    Raises `SettingsError` without the file's name, because users sometimes give the password itself there.
    """
    for name, value in properties.items():
        base_name = name.removesuffix(".file")
        if base_name == name or name.startswith("sasl.oauthbearer.assertion."):  # the library reads these itself
            yield name, value
            continue
        if base_name in properties:
            raise SettingsError(f"{base_name} and {name} were both given: use one")
        try:
            text = read_text_file(Path(value)).rstrip("\r\n").replace("\r\n", "\n")
        except UnreadableFile as error:
            advice = f"; {REMOVE_QUOTES}" if is_quoted(value) else ""
            raise SettingsError(f"the file named by {name} {error}{advice}") from None
        if not text:
            raise SettingsError(f"the file named by {name} is empty")
        yield base_name, text
