"""`quorate worker`: runs Python handlers for a node from anywhere, in the foreground, until SIGTERM or SIGINT."""

from __future__ import annotations

import signal
import threading
from pathlib import Path
from types import FrameType
from typing import Annotated

import typer

from quorate.cluster.cli.log_setup import LogOption, log_to_stderr
from quorate.cluster.cli.module_path import look_here_too
from quorate.cluster.cli.outcome import EXIT_FAILED, EXIT_REFUSED, ending
from quorate.cluster.cli.terminal import echo
from quorate.executor import ExecutorError, HandlerLoadError
from quorate.executor.task import LogForm

GRACE_S = 10.0
LOOK_S = 0.2  # how soon a refusal is noticed; a signal is noticed at once


def worker(
    node: Annotated[str, typer.Option(envvar="QUORATE_NODE", help="H:P, the node's --workers-listen.")],
    handlers: Annotated[
        str,
        typer.Option(
            envvar="QUORATE_HANDLERS", help="Modules that declare handlers: M[,M]; installed, or in this directory."
        ),
    ],
    slots: Annotated[
        int | None,
        typer.Option(envvar="QUORATE_SLOTS", help="Tasks that run at once. Default: two a core.", show_default=False),
    ] = None,
    name: Annotated[
        str | None, typer.Option(envvar="QUORATE_NAME", help="For people; default: host and process.")
    ] = None,
    token_file: Annotated[
        Path | None,
        typer.Option(
            envvar="QUORATE_WORKERS_TOKEN_FILE",
            help="File with the token that the node wants to see; or set QUORATE_WORKERS_TOKEN.",
        ),
    ] = None,
    ca: Annotated[
        Path | None,
        typer.Option(envvar="QUORATE_WORKERS_CA", help="ca.crt of the cluster: speak TLS, and check the node."),
    ] = None,
    certificate: Annotated[
        Path | None, typer.Option(envvar="QUORATE_WORKERS_CERTIFICATE", help="The worker's own, by the same authority.")
    ] = None,
    key: Annotated[Path | None, typer.Option(envvar="QUORATE_WORKERS_KEY", help="Its private key.")] = None,
    insecure: Annotated[
        bool, typer.Option("--insecure", help="Send the token in plain, where the node has no certificates.")
    ] = False,
    log: LogOption = LogForm.TEXT,
) -> None:
    """Run handlers for a node, from here."""
    from quorate.executor.rpc import Access, RemoteWorker, read_token  # here: the other commands start faster without

    look_here_too()
    log_to_stderr(log)
    stop = threading.Event()

    def on_signal(number: int, frame: FrameType | None) -> None:
        stop.set()

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, on_signal)
    modules = [part.strip() for part in handlers.split(",") if part.strip()]
    try:
        access = Access(ca=ca, certificate=certificate, key=key, token=read_token(token_file))
        running = RemoteWorker(node, modules, name=name, slots=slots, access=access, insecure=insecure, task_log=log)
        running.start()
    except HandlerLoadError as error:
        raise ending(str(error), EXIT_FAILED) from None
    except ExecutorError as error:
        raise ending(str(error), EXIT_REFUSED) from None
    echo(f"worker for {node} is ready")
    try:
        while not stop.wait(LOOK_S) and not running.wait(0.0):
            pass
    except ExecutorError as error:
        raise ending(str(error), EXIT_REFUSED) from None
    finally:
        running.stop(GRACE_S)
