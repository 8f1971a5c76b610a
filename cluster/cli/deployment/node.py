"""`quorate node`: runs one node in the foreground until SIGTERM or SIGINT.

With `--check`, it only inspects the settings and the machine. Otherwise `_serve` starts three parts: the `Node`, which
consumes Kafka, takes part in Raft and runs tasks; the API server for clients; and an optional HTTP server at the
address `settings.probes`, for the web UI, metrics and health checks. A `Guard` holds the API's TLS and token settings.
"""

from __future__ import annotations

import gc
import logging
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Annotated

import typer

from quorate.cluster.cli.deployment.shutdown import Shutdown
from quorate.cluster.cli.derived_options import with_options_of
from quorate.cluster.cli.log_setup import log_to_stderr
from quorate.cluster.cli.module_path import add_cwd_to_path
from quorate.cluster.cli.outcome import EXIT_FAILED, EXIT_REFUSED, JsonOption, error_exit, reporting_errors
from quorate.cluster.cli.terminal import echo, print_either
from quorate.cluster.client.api_access import INSECURE_VARIABLE
from quorate.cluster.values.configuration.environment import misspelling_warnings
from quorate.cluster.values.configuration.kafka_properties import overlaid, properties_of_environment
from quorate.cluster.values.configuration.local_node_access import LocalNodeAccess
from quorate.cluster.values.errors import QuorateError, SettingsError
from quorate.cluster.values.settings import REMOVED_SWITCHES, NodeSettings, read_settings
from quorate.cluster.values.timings import DEFAULT_TIMINGS, Timings
from quorate.cluster.watched_thread import report_thread_crashes
from quorate.executor.internal_api import LogForm

if TYPE_CHECKING:
    from quorate.cluster.node.node import Node
    from quorate.cluster.server.guard import Guard
    from quorate.cluster.web.web_server import WebServer


class _StoppedEarly(BaseException):
    """A signal arrived during startup, which can block for a long time on Kafka or on importing handlers."""


POLL_S = 0.5  # between two checks of the threads; signals and failures are noticed immediately
THREAD_START_POLLS = 10  # counted instead of timed, so that a suspended process does not exit when it resumes
# A shutdown is aborted if it takes this long before or after its wait for the running tasks.
SHUTDOWN_MARGIN_S = 60.0
EXIT_DELAY_S = 5.0  # time for interpreter shutdown after everything is closed


def _read_config(context: typer.Context, path: Path | None) -> Path | None:
    """Use the file's values as defaults, so that flags and environment variables override them."""
    if path is not None:
        with reporting_errors():
            known = {
                param.name: param for param in context.command.params if param.name not in ("config", "json_output")
            }
            switches = {name for name, param in known.items() if name and getattr(param, "is_flag", False)}
            context.default_map = read_settings(path, {name for name in known if name}, switches)
        if not context.default_map:
            echo(f"warning: --config {path} contains no settings", err=True)
    return path


@with_options_of(NodeSettings, REMOVED_SWITCHES)
def node(
    settings: NodeSettings,
    context: typer.Context,
    config: Annotated[
        Path | None,
        typer.Option(
            callback=_read_config,
            is_eager=True,
            help="TOML file with these settings. Flags and QUORATE_* environment variables override it.",
        ),
    ] = None,
    check: Annotated[
        bool,
        typer.Option(
            "--check",
            help="Check the settings, certificates, tokens, handlers, disk, system limits and Kafka, then exit. "
            "Imports the handlers and runs their start hooks and setup functions, but does not join the cluster or "
            "run tasks.",
        ),
    ] = False,
    json_output: JsonOption = False,
) -> None:
    """Run one node in the foreground until SIGTERM or Ctrl-C."""
    with reporting_errors():
        # The `[kafka]` table of the config file holds Kafka client properties.
        table = {
            name.removeprefix("kafka."): value
            for name, value in (context.default_map or {}).items()
            if name.startswith("kafka.")
        }
        if table and settings.kafka_config is not None:
            raise SettingsError("--kafka-config and the [kafka] table of --config were both given: use one")
        properties = overlaid(table, properties_of_environment(os.environ))
        settings = replace(settings, kafka_properties=properties).checked()
        if check:
            _check(settings, json_output=json_output)
        else:
            shutdown = Shutdown(settings.grace_s, settings.celery_app)
            _run(settings, context.obj or DEFAULT_TIMINGS, shutdown, json_output=json_output)


def _check(settings: NodeSettings, *, json_output: bool) -> None:
    """Print the problems that would affect this node, without starting it."""
    from quorate.cluster.cli.monitoring.doctor import print_findings
    from quorate.cluster.node.monitoring.diagnosis import Finding, diagnose
    from quorate.cluster.node.monitoring.machine import inspect_machine
    from quorate.cluster.node.start_check import start_problems
    from quorate.cluster.server.exposure import require_protection
    from quorate.cluster.server.guard import Guard
    from quorate.consensus import CertificateError, TlsFiles, certificate_end
    from quorate.executor.internal_api import CHECK_VARIABLE

    certificate_expiry = None
    if settings.tls_dir is not None:
        try:
            certificate_expiry = certificate_end(TlsFiles.of_node(settings.tls_dir, settings.listen), settings.listen)
        except CertificateError as error:
            raise SettingsError(str(error)) from None
    add_cwd_to_path()
    # A handler module may create a `Client()` on import.
    os.environ.update(LocalNodeAccess(api=settings.api).variables())
    os.environ[CHECK_VARIABLE] = "1"
    sentences = start_problems(settings, require_protection, Guard.of)
    problems = [Finding(is_wrong=True, about=settings.name, sentence=sentence) for sentence in sentences]
    machine = inspect_machine(
        settings, nodes=len({settings.listen, *settings.peers}), certificate_ends=certificate_expiry
    )
    print_findings([*problems, *diagnose((), [machine], datetime.now(UTC))], [machine], json_output=json_output)


def _run(settings: NodeSettings, timings: Timings, shutdown: Shutdown, *, json_output: bool) -> None:
    """Install the signal handlers and serve. The first signal during startup interrupts it with `_StoppedEarly`."""
    is_started = threading.Event()

    def on_signal(signum: int, frame: FrameType | None) -> None:
        is_early = not is_started.is_set() and not shutdown.stop.is_set
        shutdown.on_signal()
        if is_early:
            raise _StoppedEarly

    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, on_signal)
    try:
        _serve(settings, timings, shutdown, is_started, json_output=json_output)
    except _StoppedEarly:
        logging.getLogger(__name__).info("node_stopped_while_it_started")


def _serve(
    settings: NodeSettings, timings: Timings, shutdown: Shutdown, is_started: threading.Event, *, json_output: bool
) -> None:
    """Start the node and its servers, set `is_started`, and shut down after a signal or a failure."""
    # Imported late so that other commands start faster without the Kafka and Raft libraries.
    from quorate.cluster.kafka.access.consumer_watchdog import WATCHDOG
    from quorate.cluster.node.core_affinity import CoreAffinity
    from quorate.cluster.node.node import Node
    from quorate.cluster.server.api_server import ApiServer
    from quorate.cluster.server.exposure import require_protection
    from quorate.cluster.server.guard import Guard
    from quorate.cluster.server.handler_access import admit_handlers
    from quorate.consensus import CertificateError, ConsensusError, Refused

    stop = shutdown.stop
    add_cwd_to_path()
    log_to_stderr(LogForm(settings.log))
    require_protection(settings)
    if settings.insecure:  # for the clients of the web UI, the handlers and the last will
        os.environ[INSECURE_VARIABLE] = "1"
    WATCHDOG.is_enabled = True
    try:
        for warning in misspelling_warnings(os.environ):
            logging.getLogger(__name__).warning("%s", warning)
        running = Node(settings, _timings=timings)
    except ConsensusError as error:
        raise error_exit(str(error), EXIT_FAILED) from None
    report_thread_crashes(running.fail)
    address = settings.bound(settings.api)
    # Let handlers call this node's API.
    guard, node_access = admit_handlers(settings, Guard.of(settings))
    os.environ.update(node_access.variables())  # worker processes inherit them
    server = ApiServer(
        running,
        address,
        is_ready=lambda: not running.why_not_ready(),
        guard=guard,
        submits_at=settings.submits_at,
        node=running,
    )
    web = _web_server(settings, timings, running, guard) if settings.probes else None
    try:
        if web is not None:
            web.start()
        running.start()
        is_started.set()
        server.start()
        gc.freeze()  # scanning the imported objects would delay heartbeats by 20 ms in every full collection
        ready = {"name": settings.name, "pid": os.getpid(), "peer": settings.listen, "api": settings.api}
        text = f"node {settings.name} serves {settings.api}, Raft address {settings.listen}, pid {os.getpid()}"
        print_either(json_output, ready, text)
        affinity, starting = CoreAffinity(), dict[threading.Thread, int]()
        threading.Thread(target=lambda: stop.set(running.failed.wait()), name="failure", daemon=True).start()
        while not stop.wait(POLL_S):
            affinity.turn()  # pins the busy threads to one CPU core while the node is under load
            starting = _check_thread_starts(starting)
    except (CertificateError, Refused) as error:
        raise error_exit(str(error), EXIT_REFUSED) from None
    except ConsensusError as error:
        raise error_exit(str(error), EXIT_FAILED) from None
    except QuorateError:
        raise
    except Exception as error:  # from a handler module, the broker or the disk; the traceback goes to the log
        if stop.is_set and not is_started.is_set():  # C code may replace `_StoppedEarly` with another error
            raise _StoppedEarly from None
        logging.getLogger(__name__).debug("node_did_not_start", exc_info=True)
        raise error_exit(f"node {settings.name} did not start: {error}", EXIT_FAILED) from None
    finally:
        is_requested = stop.is_set and is_started.is_set() and not running.failed.is_set()
        with _shutdown_watchdog(within_s=SHUTDOWN_MARGIN_S) as postpone:

            def interrupt_when() -> bool:
                postpone()
                return shutdown.is_repeated()

            running.stop(
                shutdown.start(is_requested=is_requested),
                interrupt_when=interrupt_when,
                after_tasks=lambda: server.stop(1.0),  # running tasks may use the API
            )
            if web is not None:
                web.stop()
            _force_exit_soon(0 if stop.is_set and not running.failed.is_set() else EXIT_FAILED)
    if running.failed.is_set():
        why = str(running.failure) or type(running.failure).__name__  # a MemoryError has no message
        raise error_exit(f"node {settings.name} failed: {why}", EXIT_FAILED)


def _check_thread_starts(before: dict[threading.Thread, int]) -> dict[threading.Thread, int]:
    """Exit if a thread is stuck at startup. Return how many polls have seen each thread that is still starting.

    If a thread has no memory for its first frame, `Thread.start` neither raises nor returns. Its caller keeps its locks
    forever, so any other thread, including that of Raft, can hang later. A graceful shutdown could hang on them too.
    """
    starting = {thread: before.get(thread, 0) + 1 for thread in threading.enumerate() if thread.ident is None}
    if name := next((thread.name for thread, polls in starting.items() if polls >= THREAD_START_POLLS), None):
        logging.getLogger(__name__).error("thread_not_started name=%s: exiting immediately; check the memory", name)
        os._exit(EXIT_FAILED)
    return starting


@contextmanager
def _shutdown_watchdog(*, within_s: float) -> Iterator[Callable[[], object]]:
    """Terminate the process if the enclosed shutdown fails or takes longer than `within_s`.

    The function that is yielded starts that time again.

    A graceful shutdown can hang when memory or threads are exhausted, and a supervisor would never replace such a
    process. The kernel's timer works even then: its SIGALRM ends the process.
    """
    postpone = partial(signal.setitimer, signal.ITIMER_REAL, within_s)
    postpone()
    try:
        yield postpone
    except Exception:
        try:
            logging.getLogger(__name__).exception(
                "node_cannot_stop_in_order: graceful shutdown failed; exiting immediately"
            )
        finally:
            os._exit(EXIT_FAILED)


def _force_exit_soon(code: int) -> None:
    """Force an exit soon. The node is closed, but Python would wait indefinitely for threads that serve API calls."""
    timer = threading.Timer(EXIT_DELAY_S, os._exit, [code])
    timer.daemon = True
    timer.start()


def _web_server(settings: NodeSettings, timings: Timings, running: Node, guard: Guard) -> WebServer:
    """Create the web server, importing its libraries only when it is enabled."""
    from quorate.cluster.web.app import WebApp
    from quorate.cluster.web.page_access import PageAccess
    from quorate.cluster.web.web_server import WebServer
    from quorate.consensus import TlsFiles
    from quorate.executor.internal_api import is_loopback

    is_local = is_loopback(settings.probes)
    files = TlsFiles.of_node(settings.api_tls_dir, settings.listen) if settings.api_tls_dir else None
    if files is None and not guard.callers and (settings.web_proxy_host or not is_local):
        logging.getLogger(__name__).warning(
            "page_is_open probes=%s: the web UI has no authentication, so anyone who can reach it can read task "
            "data; set --api-tokens",
            settings.probes,
        )
    access = PageAccess(guard.callers, is_local=is_local, proxy_host=settings.web_proxy_host)
    app = WebApp(settings, running, access, timings)
    return WebServer(settings.probes, app.app, files, app.close, needs_certificate=not guard.callers)
