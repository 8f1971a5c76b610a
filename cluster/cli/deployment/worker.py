"""`quorate worker`: runs a worker for Python handlers in the foreground until SIGTERM or SIGINT."""

from __future__ import annotations

import os
import signal
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from quorate.cluster.cli.deployment.shutdown import Shutdown
from quorate.cluster.cli.derived_options import with_options_of
from quorate.cluster.cli.log_setup import LogOption, log_to_stderr
from quorate.cluster.cli.module_path import add_cwd_to_path
from quorate.cluster.cli.outcome import EXIT_FAILED, EXIT_REFUSED, error_exit
from quorate.cluster.cli.terminal import echo
from quorate.cluster.values.configuration.module_sources import CeleryOptions, module_sources
from quorate.cluster.values.definition import help_of, option
from quorate.cluster.values.errors import SettingsError, Unrecorded
from quorate.cluster.values.settings import GRACE_MAX_S, QUEUES_NEED_APP, NodeSettings
from quorate.cluster.values.timings import GATHER_GAP_S
from quorate.executor import ExecutorError, HandlerLoadError
from quorate.executor.internal_api import IDENTIFY_CODE, LogForm

if TYPE_CHECKING:
    from quorate.cluster.worker.worker import Worker
    from quorate.executor.rpc import Access

POLL_S = 0.2  # polling interval for the start and for a refusal by the node; signals are noticed immediately
REMOVED_SWITCHES = {"spread": "a worker now always tries its addresses in random order"}


@dataclass(frozen=True, kw_only=True)
class WorkerSettings:
    """The options of `quorate worker`."""

    api: str = option("", "Comma-separated API addresses of the nodes. The worker connects to one that responds.")
    node: str = option("", "Instead of --api: comma-separated --workers-listen addresses of the nodes.")
    handlers: tuple[str, ...] = option((), help_of(NodeSettings, "handlers"))
    preload: bool = option(False, help_of(NodeSettings, "preload"))
    celery_app: str = option("", help_of(NodeSettings, "celery_app"))
    celery_queues: tuple[str, ...] = option((), help_of(NodeSettings, "celery_queues"))
    slots: int | None = option(None, "Maximum number of concurrent tasks. Default: as many as the machine can run.")
    memory_mb: int | None = option(
        None,
        "Megabytes of memory that all its processes should use together. It starts fewer tasks as it approaches this. "
        "Default: the limit of its control group or machine.",
    )
    grace_s: float | None = option(None, help_of(NodeSettings, "grace_s"))
    probes: str = option("", "HOST:PORT of the HTTP server for the /livez and /readyz health checks. Default: none.")
    name: str | None = option(None, "Name of this worker in logs and commands. Default: host name and process ID.")
    token_file: Path | None = option(
        None,
        "File with the worker's token, which is read again when it changes. Or set QUORATE_TOKEN with --api, or "
        "QUORATE_WORKERS_TOKEN with --node.",
        env="QUORATE_WORKERS_TOKEN_FILE",
    )
    ca: Path | None = option(
        None, "The cluster's ca.crt. Enables TLS and verifies the node's certificate.", env="QUORATE_WORKERS_CA"
    )
    certificate: Path | None = option(
        None, "This worker's certificate, as created by `quorate certs worker`.", env="QUORATE_WORKERS_CERTIFICATE"
    )
    key: Path | None = option(None, "The private key for --certificate.", env="QUORATE_WORKERS_KEY")
    insecure: bool = option(False, "Allow sending the token unencrypted, to a node that runs with --insecure.")


@with_options_of(WorkerSettings, REMOVED_SWITCHES)
def worker(
    settings: WorkerSettings,
    worker_memory_mb: Annotated[
        int | None,
        typer.Option(envvar="QUORATE_WORKER_MEMORY_MB", min=32, help=help_of(NodeSettings, "worker_memory_mb")),
    ] = None,
    log: LogOption = LogForm.TEXT,
) -> None:
    """Run a worker that executes Python handlers for a cluster, until SIGTERM or Ctrl-C."""
    if settings.grace_s is not None and settings.grace_s > GRACE_MAX_S:
        raise error_exit(f"--grace-s is {settings.grace_s:g}: use 0 to {GRACE_MAX_S:g} seconds", EXIT_REFUSED)
    shutdown = Shutdown(settings.grace_s, settings.celery_app)
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, shutdown.on_signal)
    add_cwd_to_path()
    log_to_stderr(log)
    if settings.celery_queues and not settings.celery_app:
        raise error_exit(QUEUES_NEED_APP, EXIT_REFUSED)
    celery = CeleryOptions(settings.celery_app, settings.celery_queues, settings.name or "")
    if not (sources := module_sources(settings.handlers, celery, preload=settings.preload)):
        raise error_exit("no handlers: name modules with --handlers, or give --celery-app", EXIT_REFUSED)
    if not (settings.node or settings.api):
        raise error_exit("no cluster given: use --api HOST:PORT, or set QUORATE_API", EXIT_REFUSED)
    try:
        sources = [replace(source, options=(*source.options, IDENTIFY_CODE)) for source in sources]
        _serve(settings, shutdown, sources=sources, task_log=log, worker_memory_mb=worker_memory_mb)
    except (HandlerLoadError, Unrecorded) as error:
        raise error_exit(str(error), EXIT_FAILED) from None
    except (ExecutorError, SettingsError) as error:
        raise error_exit(str(error), EXIT_REFUSED) from None


def _serve(settings: WorkerSettings, shutdown: Shutdown, **options: Any) -> None:
    """Run the worker and its probes. `options` are the executor's."""
    # Other commands start faster without these imports.
    from quorate.cluster.server.probes import serving_probes
    from quorate.cluster.worker.node_list import NodeList
    from quorate.cluster.worker.worker import Worker
    from quorate.executor import Executor

    access = _workers_access(settings) if settings.node else _api_access(settings)
    nodes = NodeList(settings.node or settings.api, access, insecure=settings.insecure)
    nodes.shuffle()
    options |= {"slots": settings.slots, "memory_mb": settings.memory_mb, "gather_gap_s": GATHER_GAP_S}
    name = settings.name or f"{os.uname().nodename}-{os.getpid()}"
    program = Worker(name, nodes, access, partial(Executor, ends_if_suspended=True, **options))
    with serving_probes(settings.probes, program.why_not_ready):
        _run(program, settings, shutdown)


def _workers_access(settings: WorkerSettings) -> Access:
    from quorate.executor.rpc import Access, read_token

    token = None if settings.token_file else read_token(None)
    return Access(
        ca=settings.ca, certificate=settings.certificate, key=settings.key, token=token, token_file=settings.token_file
    )


def _api_access(settings: WorkerSettings) -> Access:
    """Return a client's credentials, overridden by the options. Handlers inherit them through the environment."""
    from quorate.cluster.client.api_access import INSECURE_VARIABLE, api_access
    from quorate.executor.rpc import Access

    os.environ["QUORATE_API"] = settings.api
    if settings.insecure:
        os.environ[INSECURE_VARIABLE] = "1"
    files = {"TOKEN_FILE": settings.token_file, "CA": settings.ca, "CERTIFICATE": settings.certificate}
    os.environ.update({f"QUORATE_{name}": str(path.absolute()) for name, path in files.items() if path is not None})
    if settings.token_file is not None:
        os.environ.pop("QUORATE_TOKEN", None)
    if settings.key is not None and settings.key != (settings.certificate or Path()).with_suffix(".key"):
        raise SettingsError("with --api, the key must be next to --certificate and have the suffix .key")
    _, access = api_access(settings.api, "", "", "")
    return access or Access()


def _run(program: Worker, settings: WorkerSettings, shutdown: Shutdown) -> None:
    """Run the worker until a signal arrives. It starts in another thread, so that a signal also ends slow imports."""
    stop = shutdown.stop
    with ThreadPoolExecutor(1, thread_name_prefix="start") as thread:
        start = thread.submit(program.start)
        try:
            while not wait([start], POLL_S).done:
                if stop.is_set:
                    return
            start.result()
            echo(f"worker for {settings.node or settings.api} has started")
            while not stop.wait(POLL_S) and not program.wait(0.0):
                pass
        finally:
            grace_s = shutdown.start(is_requested=stop.is_set and start.done())
            program.stop(grace_s, interrupt_when=shutdown.is_repeated)
    program.wait(0.0)
