"""`quorate up`: starts a local cluster and its broker in the background, for development and tests."""

from __future__ import annotations

import math
import os
import shlex
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from quorate.cluster.cli.local.down import report_wait
from quorate.cluster.cli.local.reloading import reload_everywhere, require_live, summary
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, error_exit, reporting_errors
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.local.cluster_file import SHELL_FILE, is_running, modules_of, programs_of, read_state
from quorate.cluster.local.dev_broker import START_S, DevBroker
from quorate.cluster.local.kafka_jars import has_kafka
from quorate.cluster.local.local_cluster import LocalCluster, LocalClusterError
from quorate.cluster.local.source_watch import SourceWatch
from quorate.cluster.node.monitoring.health import ledger_loss
from quorate.cluster.values.configuration.kafka_properties import kafka_access, properties_of_environment
from quorate.cluster.values.definition import help_of
from quorate.cluster.values.errors import QuorateError, SettingsError, Unavailable
from quorate.cluster.values.log.topics import tasks_topic
from quorate.cluster.values.settings import QUEUES_NEED_APP, NodeSettings
from quorate.executor import Guarantee

KAFKA_TIMEOUT_S = 8.0
RELOAD_S = 30.0  # the timeout of a reload; if an import hangs, the next change is noticed only after this long


def up(
    context: typer.Context,
    directory: Annotated[Path, typer.Option("--dir", help="Directory for the cluster's data and logs.")],
    nodes: Annotated[int, typer.Option(min=1, max=9, help="Number of nodes.")] = 3,
    voters: Annotated[
        int, typer.Option(min=0, max=9, help="Number of voting nodes; the rest are non-voting. 0: all nodes vote.")
    ] = 0,
    handlers: Annotated[
        str,
        typer.Option(
            help="Comma-separated modules that declare handlers. Default: the modules used last time, or the demo "
            "handlers in a new cluster.",
            show_default=False,
        ),
    ] = "",
    celery_app: Annotated[
        str, typer.Option(envvar="QUORATE_CELERY_APP", help=help_of(NodeSettings, "celery_app"))
    ] = "",
    celery_queues: Annotated[
        str, typer.Option(envvar="QUORATE_CELERY_QUEUES", help=help_of(NodeSettings, "celery_queues"))
    ] = "",
    kafka: Annotated[
        str | None, typer.Option(help="HOST:PORT of an existing Kafka broker. Default: start a local broker.")
    ] = None,
    kafka_config: Annotated[
        Path | None,
        typer.Option(help="Kafka client properties file for a secured broker. Or set QUORATE_KAFKA_<PROPERTY>."),
    ] = None,
    workers: Annotated[
        int, typer.Option(min=1, help="Worker processes per node that may run long tasks concurrently.")
    ] = 1,
    worker_count: Annotated[
        int,
        typer.Option(
            min=0,
            max=100,
            help="Number of `quorate worker` programs, which run the handlers instead of the nodes. 0: the nodes run "
            "them.",
        ),
    ] = 0,
    prefix: Annotated[str, typer.Option(help="Prefix of the Kafka topic names.")] = "quorate",
    guarantee: Annotated[
        Guarantee, typer.Option(help="Delivery guarantee for handlers that do not declare one.")
    ] = Guarantee.AT_LEAST_ONCE,
    take_over_topics: Annotated[
        str,
        typer.Option(
            metavar="TOKEN", help="Take over the topics of a stopped cluster. The error message gives the token."
        ),
    ] = "",
    reload: Annotated[
        bool,
        typer.Option(
            "--reload", help="Stay in the foreground, and reload the handlers whenever a Python file is saved."
        ),
    ] = False,
    json_output: JsonOption = False,
) -> None:
    """Start a local cluster in the background, for development and tests.

    Starts only the parts that are not running yet, and returns when the cluster accepts tasks. With --reload,
    it then watches the handlers' files until Ctrl-C, which leaves the cluster running.
    """
    with reporting_errors():
        modules = tuple(part.strip() for part in handlers.split(",") if part.strip())
        if celery_queues and not celery_app:
            raise SettingsError(QUEUES_NEED_APP)
        if kafka or kafka_config:  # report invalid properties once here, instead of in every node
            from quorate.cluster.kafka.access.access_check import connect

            access = kafka_access(kafka or "", kafka_config, properties_of_environment(os.environ))
            # Fail early, because nodes would keep waiting for Kafka.
            connect(access, KAFKA_TIMEOUT_S, [tasks_topic(prefix)])
            kafka = access.addresses
        cluster = LocalCluster(
            directory,
            nodes=nodes,
            handlers=modules,
            celery_app=celery_app,
            celery_queues=[part.strip() for part in celery_queues.split(",") if part.strip()],
            kafka=kafka,
            kafka_config=kafka_config,
            workers=workers,
            prefix=prefix,
            guarantee=guarantee,
            web=True,
            voters=voters,
            take_over_topics=take_over_topics,
            worker_count=worker_count,
        )
        # An existing cluster keeps its original settings, so warn about options on the command line that differ.
        given = {"nodes": nodes, "voters": voters, "workers": workers, "prefix": prefix, "guarantee": guarantee}
        given["worker_count"] = worker_count
        sources = {name: getattr(context.get_parameter_source(name), "name", "") for name in given}
        explicit = {name: value for name, value in given.items() if sources[name] == "COMMANDLINE"}
        for warning in cluster.without_effect(explicit):
            echo(warning, err=True)
        was_running = _is_running(directory)
        if not was_running or not all(map(is_running, programs_of(read_state(directory)))):
            download_note = "" if kafka or has_kafka() else " (downloading Kafka first)"
            echo(f"starting the cluster in {directory}{download_note} ...", err=True)
        try:
            description = cluster.up(START_S)
        except KeyboardInterrupt:
            raise error_exit(
                f"interrupted; processes that had started are still running: stop them with `quorate down --dir {directory}`",
                EXIT_FAILED,
            ) from None
        except (LocalClusterError, Unavailable) as error:
            if was_running or not (left := _running_parts(directory)):
                raise
            cluster.leave()
            advice = f"still running: {', '.join(left)}; run `quorate up` again, or `quorate down --dir {directory}`"
            raise type(error)(f"{str(error).splitlines()[0]}; {advice}") from None
        cluster.leave()  # the processes keep running after this command exits
        with Client(",".join(node["api"] for node in description["nodes"])) as client:
            for line in ledger_loss(client.nodes()):  # warns if the ledger was recently lost
                echo(line, err=True)
            if json_output:
                print_json(description)
            else:
                _describe(description, directory)
            if reload:
                _reload_on_save(client, cluster)
            elif was_running and "workers" in description:
                echo("running workers keep their code; to restart them after each edit, add --reload", err=True)
            elif was_running:
                echo(
                    f"running nodes keep their code; after an edit, run `quorate handlers reload --dir {directory}`",
                    err=True,
                )


def _describe(description: dict[str, Any], directory: Path) -> None:
    echo(f"kafka {description['kafka']}")
    for node in description["nodes"]:
        page = f"  web UI {node['web']}/" if node["web"] else ""
        echo(f"{node['name']}  api {node['api']}{page}  pid {node['pid']}  {node['data_dir']}")
    for worker in description.get("workers", ()):
        echo(f"{worker['name']}  pid {worker['pid']}  {worker['log']}")
    echo(f"to set QUORATE_API in this shell: source {shlex.quote(str(directory / SHELL_FILE))}")
    echo(f"try: quorate nodes --dir {directory}")


def _reload_on_save(client: Client, cluster: LocalCluster) -> None:
    """Reload after every change, until Ctrl-C or until the cluster stops. Progress goes to stderr."""
    directory = cluster.directory
    state = read_state(directory)
    reload = partial(_restart_workers, cluster) if state["worker_count"] else partial(_reload, client)
    watch = SourceWatch(Path(state["cwd"]), modules_of(state), ignored=directory)
    echo(f"watching the Python files in {', '.join(map(str, watch.roots))}", err=True)
    with suppress(KeyboardInterrupt):
        reload()  # files may have changed since the nodes imported them
        while changed := watch.wait(lambda: _is_running(directory)):
            more = f" and {len(changed) - 1} more" if len(changed) > 1 else ""
            echo(f"{os.path.relpath(changed[0])}{more} changed; reloading", err=True)
            reload()
    is_up = _is_running(directory)
    echo(f"stop the cluster with `quorate down --dir {directory}`" if is_up else "the cluster has stopped", err=True)


def _reload(client: Client) -> None:
    """Reload all handlers on every node, and print the outcome instead of raising."""
    try:
        views = reload_everywhere(client, "", RELOAD_S)
        require_live(views, "")
    except QuorateError as error:
        echo(f"quorate: {error}", err=True)
    else:
        echo(summary(views, ""), err=True)


def _restart_workers(cluster: LocalCluster) -> None:
    """Restart the workers, and print the outcome instead of raising."""
    try:
        names = cluster.restart_workers(RELOAD_S, math.inf, report_wait)
        echo(f"the new code is live on {', '.join(names)}", err=True)
    except QuorateError as error:
        echo(f"quorate: {error}", err=True)
    finally:
        cluster.leave()


def _is_running(directory: Path) -> bool:
    return (directory / "cluster.json").exists() and any(map(is_running, read_state(directory)["nodes"]))


def _running_parts(directory: Path) -> list[str]:
    """Return the names of the cluster's running processes: "kafka" for its own broker, the nodes and the workers."""
    nodes = programs_of(read_state(directory)) if (directory / "cluster.json").exists() else []
    broker = [] if DevBroker.attach(directory / "broker") is None else ["kafka"]
    return [*broker, *(node["name"] for node in nodes if is_running(node))]
