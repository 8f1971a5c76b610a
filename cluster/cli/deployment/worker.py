"""`quorate worker`: runs a remote worker for Python handlers in the foreground until SIGTERM or SIGINT."""

from __future__ import annotations

import signal
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorate.cluster.cli.derived_options import with_options_of
from quorate.cluster.cli.log_setup import LogOption, log_to_stderr
from quorate.cluster.cli.module_path import add_cwd_to_path
from quorate.cluster.cli.outcome import EXIT_FAILED, EXIT_REFUSED, error_exit
from quorate.cluster.cli.terminal import echo
from quorate.cluster.stop_flag import StopFlag
from quorate.cluster.values.configuration.module_sources import CeleryOptions, module_sources
from quorate.cluster.values.definition import about, help_of, option
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.settings import QUEUES_NEED_APP, NodeSettings
from quorate.executor import ExecutorError, HandlerLoadError
from quorate.executor.internal_api import LogForm

if TYPE_CHECKING:
    from quorate.executor.rpc import RemoteWorker

GRACE_MAX_S = 86_400.0  # as for a node
POLL_S = 0.2  # polling interval for the start and for a refusal by the node; signals are noticed immediately


@dataclass(frozen=True, kw_only=True)
class WorkerSettings:
    """The options of `quorate worker`."""

    node: str = field(
        metadata=about(
            "HOST:PORT of the node to work for (its --workers-listen address). With a comma-separated list, the worker "
            "moves to another node if its own is lost."
        )
    )
    spread: bool = option(
        False,
        "Serve the node in --node that has the fewest workers with the same handlers, and move between tasks to keep "
        "the numbers even.",
    )
    handlers: tuple[str, ...] = option((), help_of(NodeSettings, "handlers"))
    preload: bool = option(False, help_of(NodeSettings, "preload"))
    celery_app: str = option("", help_of(NodeSettings, "celery_app"))
    celery_queues: tuple[str, ...] = option((), help_of(NodeSettings, "celery_queues"))
    slots: int | None = option(None, "Maximum number of concurrent tasks. Default: two per CPU core.")
    grace_s: float = option(10.0, help_of(NodeSettings, "grace_s"))
    probes: str = option("", "HOST:PORT of the HTTP server for the /livez and /readyz health checks. Default: none.")
    name: str | None = option(None, "Name of this worker in logs and commands. Default: host name and process ID.")
    token_file: Path | None = option(
        None,
        "File with the token that authenticates this worker to the node. Or set QUORATE_WORKERS_TOKEN.",
        env="QUORATE_WORKERS_TOKEN_FILE",
    )
    ca: Path | None = option(
        None, "The cluster's ca.crt. Enables TLS and verifies the node's certificate.", env="QUORATE_WORKERS_CA"
    )
    certificate: Path | None = option(
        None, "This worker's certificate, as created by `quorate certs worker`.", env="QUORATE_WORKERS_CERTIFICATE"
    )
    key: Path | None = option(None, "The private key for --certificate.", env="QUORATE_WORKERS_KEY")
    insecure: bool = option(False, "Allow sending the token unencrypted, to a node that has no certificates.", env=None)


@with_options_of(WorkerSettings)
def worker(
    settings: WorkerSettings,
    worker_memory_mb: Annotated[
        int | None,
        typer.Option(envvar="QUORATE_WORKER_MEMORY_MB", min=32, help=help_of(NodeSettings, "worker_memory_mb")),
    ] = None,
    log: LogOption = LogForm.TEXT,
) -> None:
    """Run a remote worker that executes Python handlers for a node, until SIGTERM or Ctrl-C."""
    if settings.grace_s > GRACE_MAX_S:
        raise error_exit(f"--grace-s is {settings.grace_s:g}: use 0 to {GRACE_MAX_S:g} seconds", EXIT_REFUSED)
    stop = StopFlag()
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, stop.set)
    # Other commands start faster without these imports.
    from quorate.cluster.server.probes import serving_probes
    from quorate.executor.rpc import Access, RemoteWorker, read_token

    add_cwd_to_path()
    log_to_stderr(log)
    if settings.celery_queues and not settings.celery_app:
        raise error_exit(QUEUES_NEED_APP, EXIT_REFUSED)
    celery = CeleryOptions(settings.celery_app, settings.celery_queues, settings.name or "")
    if not (sources := module_sources(settings.handlers, celery, preload=settings.preload)):
        raise error_exit("no handlers: name modules with --handlers, or give --celery-app", EXIT_REFUSED)
    try:
        token = read_token(settings.token_file)
        access = Access(ca=settings.ca, certificate=settings.certificate, key=settings.key, token=token)
        remote_worker = RemoteWorker(
            settings.node,
            (),
            sources=sources,
            name=settings.name,
            slots=settings.slots,
            access=access,
            insecure=settings.insecure,
            task_log=log,
            worker_memory_mb=worker_memory_mb,
            spread=settings.spread,
        )
        with serving_probes(settings.probes, remote_worker.why_not_ready):
            _run(remote_worker, settings, stop)
    except HandlerLoadError as error:
        raise error_exit(str(error), EXIT_FAILED) from None
    except (ExecutorError, SettingsError) as error:
        raise error_exit(str(error), EXIT_REFUSED) from None


def _run(remote_worker: RemoteWorker, settings: WorkerSettings, stop: StopFlag) -> None:
    """Run the worker until `stop` is set. It starts in another thread, so that a signal also ends slow imports."""
    with ThreadPoolExecutor(1, thread_name_prefix="start") as thread:
        start = thread.submit(remote_worker.start)
        try:
            while not wait([start], POLL_S).done:
                if stop.is_set:
                    return
            start.result()
            echo(f"worker for {settings.node} is ready")
            # `remote_worker.wait(0.0)` polls whether the worker has ended, and raises if the node has refused it.
            while not stop.wait(POLL_S) and not remote_worker.wait(0.0):
                pass
        finally:
            remote_worker.stop(settings.grace_s)
