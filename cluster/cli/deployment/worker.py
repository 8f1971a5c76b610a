"""`quorate worker`: runs a remote worker for Python handlers in the foreground until SIGTERM or SIGINT."""

from __future__ import annotations

import signal
import threading
from pathlib import Path
from types import FrameType
from typing import Annotated

import typer

from quorate.cluster.cli.log_setup import LogOption, log_to_stderr
from quorate.cluster.cli.module_path import add_cwd_to_path
from quorate.cluster.cli.outcome import EXIT_FAILED, EXIT_REFUSED, error_exit
from quorate.cluster.cli.terminal import echo
from quorate.cluster.values.definition import help_of
from quorate.cluster.values.settings import NodeSettings
from quorate.executor import ExecutorError, HandlerLoadError
from quorate.executor.internal_api import LogForm

GRACE_S = 10.0  # how long running tasks may continue at shutdown
POLL_S = 0.2  # polling interval for a refusal by the node; signals are noticed immediately


def worker(
    node: Annotated[
        str,
        typer.Option(envvar="QUORATE_NODE", help="HOST:PORT of the node to work for (its --workers-listen address)."),
    ],
    handlers: Annotated[
        str,
        typer.Option(
            envvar="QUORATE_HANDLERS",
            help="Comma-separated Python modules that declare handlers. They must be installed or in the working directory.",
        ),
    ],
    slots: Annotated[
        int | None,
        typer.Option(
            envvar="QUORATE_SLOTS",
            help="Maximum number of concurrent tasks. Default: two per CPU core.",
            show_default=False,
        ),
    ] = None,
    name: Annotated[
        str | None,
        typer.Option(
            envvar="QUORATE_NAME", help="Name of this worker in logs and commands. Default: host name and process ID."
        ),
    ] = None,
    token_file: Annotated[
        Path | None,
        typer.Option(
            envvar="QUORATE_WORKERS_TOKEN_FILE",
            help="File with the token that authenticates this worker to the node. Or set QUORATE_WORKERS_TOKEN.",
        ),
    ] = None,
    ca: Annotated[
        Path | None,
        typer.Option(
            envvar="QUORATE_WORKERS_CA", help="The cluster's ca.crt. Enables TLS and verifies the node's certificate."
        ),
    ] = None,
    certificate: Annotated[
        Path | None,
        typer.Option(
            envvar="QUORATE_WORKERS_CERTIFICATE",
            help="This worker's certificate, as created by `quorate certs worker`.",
        ),
    ] = None,
    key: Annotated[
        Path | None, typer.Option(envvar="QUORATE_WORKERS_KEY", help="The private key for --certificate.")
    ] = None,
    insecure: Annotated[
        bool,
        typer.Option("--insecure", help="Allow sending the token unencrypted, to a node that has no certificates."),
    ] = False,
    worker_memory_mb: Annotated[
        int | None,
        typer.Option(envvar="QUORATE_WORKER_MEMORY_MB", min=32, help=help_of(NodeSettings, "worker_memory_mb")),
    ] = None,
    log: LogOption = LogForm.TEXT,
) -> None:
    """Run a remote worker that executes Python handlers for a node, until SIGTERM or Ctrl-C."""
    from quorate.executor.rpc import Access, RemoteWorker, read_token  # other commands start faster without it

    add_cwd_to_path()
    log_to_stderr(log)
    stop = threading.Event()

    def on_signal(signum: int, frame: FrameType | None) -> None:
        stop.set()

    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, on_signal)
    modules = [part.strip() for part in handlers.split(",") if part.strip()]
    try:
        access = Access(ca=ca, certificate=certificate, key=key, token=read_token(token_file))
        remote_worker = RemoteWorker(
            node,
            modules,
            name=name,
            slots=slots,
            access=access,
            insecure=insecure,
            task_log=log,
            worker_memory_mb=worker_memory_mb,
        )
        remote_worker.start()
    except HandlerLoadError as error:
        raise error_exit(str(error), EXIT_FAILED) from None
    except ExecutorError as error:
        raise error_exit(str(error), EXIT_REFUSED) from None
    echo(f"worker for {node} is ready")
    try:
        # `remote_worker.wait(0.0)` polls whether the worker has ended, and raises if the node has refused it.
        while not stop.wait(POLL_S) and not remote_worker.wait(0.0):
            pass
    except ExecutorError as error:
        raise error_exit(str(error), EXIT_REFUSED) from None
    finally:
        remote_worker.stop(GRACE_S)
