"""Generate the reference of node settings, task options and environment variables from their definitions."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import MISSING, fields

from docs.tooling import markdown
from docs.tooling.cli_page import commands, default_of, parameters
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.task import TASK_OPTIONS, UNIQUE_SCOPE_HELP

# The variables that no flag declares. A test fails if the source reads one that the page does not list.
VARIABLES = {
    "QUORATE_API": "Comma-separated API addresses of the nodes, for clients and commands that are given none.",
    "QUORATE_TOKEN": "API token of a client. See [authentication](../operate/authentication.md).",
    "QUORATE_TOKEN_FILE": "File with a client's API token, if `QUORATE_TOKEN` is not set. Changes need no restart.",
    "QUORATE_CA": "Path of the CA certificate with which a client verifies the nodes. Setting it enables TLS.",
    "QUORATE_CERTIFICATE": "Path of a client certificate. Its private key is next to it, with the suffix `.key`.",
    "QUORATE_KAFKA_<PROPERTY>": "A Kafka client property: `QUORATE_KAFKA_SASL_USERNAME` sets `sasl.username`. "
    "See [Kafka](../operate/kafka.md).",
    "QUORATE_WORKERS_TOKEN": "Token that authenticates remote workers. Set it on the node and on its workers.",
    "QUORATE_HTTP_AUTHORIZATION_<NAME>": "`Authorization` header that a node sends to the HTTP service `NAME`.",
    "QUORATE_OWN_<NAME>": "Set by a node for its workers, so that a `Client()` in a handler reaches that node.",
    "QUORATE_IS_CHECKING": "Set by `quorate node --check` for the workers in which it loads the handlers.",
    "QUORATE_INIT": "With `1`, the command runs under an init process of its own, as it does when it is PID 1. "
    "See [deployment](../operate/nodes.md#run-under-systemd-or-docker).",
    "QUORATE_CACHE": "Directory for the downloads of the development broker. Default: `~/.cache/quorate`.",
}


def settings_page() -> str:
    """Return the text of the page."""
    return markdown.page("Settings reference", [*_node_settings(), *_task_options(), *_variables()])


def _node_settings() -> Iterator[str]:
    yield "## Node settings"
    yield markdown.paragraph(
        "These settings configure [`quorate node`](cli.md#quorate-node). A flag overrides the environment variable, which "
        "overrides the key in the TOML file given with `--config`. In Python, pass the TOML key as a keyword argument to "
        "[`NodeSettings`](api-node.md#quoratenodesettings-class)."
    )
    options = {parameter.name: parameter for parameter in parameters(dict(commands())["quorate node"])}
    for setting in fields(NodeSettings):
        if "help" not in setting.metadata:
            continue
        option, unit = options[setting.name], " seconds" if setting.name.endswith("_s") else ""
        default = "false" if setting.default is False else default_of(setting.default)
        facts = [f"Flag `{option.opts[0]}`, environment variable `{option.envvar}`, TOML key `{setting.name}`."]
        if setting.default is MISSING:
            facts.append("Required.")
        elif default:
            facts.append(f"Default: `{default}`{unit}.")
        elif "default" not in setting.metadata["help"].lower():
            facts.append("Default: not set.")
        if choices := setting.metadata.get("one_of"):
            facts.append(f"Values: {', '.join(f'`{default_of(choice)}`' for choice in choices)}.")
        if limits := setting.metadata.get("between"):
            facts.append(f"Range: {' to '.join(map(default_of, limits))}{unit}.")
        yield f"### `{setting.name}`"
        yield markdown.paragraph(markdown.inline(setting.metadata["help"]))
        yield markdown.bullets(facts)


def _task_options() -> Iterator[str]:
    yield "## Task options"
    yield markdown.paragraph(
        "Set these for one task with `client.options(...).submit(...)`, as described in "
        "[submitting tasks](../use/submitting.md). Durations are in seconds. For the options of a handler, see "
        "[`@handler`](api-handlers.md#quoratehandler)."
    )
    items = []
    for option in TASK_OPTIONS:
        # Callers pass a datetime as `at`, which is stored in milliseconds.
        name = "at" if option.name == "at_ms" else option.name
        default = f" Default: `{option.default!r}`." if option.default else ""
        items.append(f"`{name}`: {markdown.inline(option.metadata['help'])}{default}")
    yield markdown.bullets([*items, f"`unique_scope`: {UNIQUE_SCOPE_HELP}"])


def _variables() -> Iterator[str]:
    yield "## Other environment variables"
    yield markdown.bullets(f"`{name}`: {meaning}" for name, meaning in VARIABLES.items())
    yield "These variables replace a flag of a command other than `quorate node`:"
    uses: dict[str, list[str]] = {}
    for path, command in commands():
        for parameter in parameters(command):
            if parameter.envvar and path != "quorate node":
                uses.setdefault(parameter.envvar, []).append(
                    f"[`{path} {parameter.opts[0]}`](cli.md#{markdown.anchor(path)})"
                )
    yield markdown.bullets(f"`{name}`: {', '.join(links)}" for name, links in sorted(uses.items()))
