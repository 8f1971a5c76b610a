"""Loads, reloads and disables a node's handler sources.

The names of disabled sources are replicated through Raft, along with the operator's limits and pauses, so a source
stays disabled on every node and across restarts. If a plugin changes while it is disabled, the new version is loaded
when it is enabled again.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from quorate.cluster.values.configuration.module_sources import CeleryOptions, module_sources
from quorate.cluster.values.errors import Refused, SettingsError
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.views import HandlersView, SourceView
from quorate.cluster.watched_thread import Failed
from quorate.consensus import TlsFiles
from quorate.executor import (
    Executor,
    Guarantee,
    Handler,
    HandlerError,
    Source,
    SourceState,
    of_jars,
    of_libraries,
    of_services,
)
from quorate.executor.internal_api import PluginDirectory, entry_points

if TYPE_CHECKING:
    from quorate.executor.rpc import Access


def sources_of(settings: NodeSettings) -> list[Source]:
    """Return the configured sources other than plugins. Raises `HandlerLoadError`."""
    celery = CeleryOptions(settings.celery_app, settings.celery_queues, settings.name)
    return [
        *module_sources(settings.handlers, celery, preload=settings.preload),
        *entry_points(settings.entry_points),
        *([of_jars(settings.java, settings.java_options)] if settings.java else []),
        *([of_libraries(settings.native)] if settings.native else []),
        *([of_services(settings.http)] if settings.http else []),
    ]


class NodeHandlers:
    """The node's handler sources. One thread calls `set_disabled`; any thread may call the other methods.

    `failed` is called with the exception if the thread that watches the plugin directory crashes.
    """

    def __init__(self, settings: NodeSettings, executor: Executor, *, failed: Failed) -> None:
        self._name = settings.name
        self._settings = settings
        self._executor = executor
        self._guarantee = Guarantee(settings.guarantee)
        self._lock = threading.Lock()
        self._disabled_names: frozenset[str] = frozenset()  # may include sources that this node does not have
        self._disabled_sources: dict[str, Source] = {}  # the version to load when each is enabled again
        self._last_reloads: dict[str, Source] = {}  # the latest reload of each source, which may have been rejected
        self._plugins: PluginDirectory | None = None
        if settings.plugins is not None:
            self._plugins = PluginDirectory(
                settings.plugins,
                settings.data_dir / "plugins",
                load=self.load,
                unload=self._unload,
                failed=failed,
                key=settings.plugin_key,
            )

    def load_plugins(self) -> None:
        """Load the plugins before the executor starts. Raises `PluginRefused` if their directory does not exist."""
        if self._plugins is not None:
            self._plugins.load_all()

    def check_guarantees(self) -> None:
        """Raise `SettingsError` if a handler that declares no guarantee cannot provide the cluster's default."""
        for each in self._executor.handlers.values():
            try:
                each.promises(default=self._guarantee)  # raises if the handler cannot provide the guarantee
            except HandlerError as error:
                raise SettingsError(f"the cluster's guarantee is '{self._guarantee}', but {error}") from error

    def listen_for_workers(self, service: Callable[[Access], object] | None = None) -> None:
        """Listen for remote workers, if `workers_listen` is set. `service` creates the one for those with sessions."""
        settings = self._settings
        if settings.workers_listen is None:
            return
        from quorate.executor.rpc import Access, read_token  # imported only if remote workers are used

        token_file = settings.workers_token_file
        access = Access(token=None if token_file else read_token(None), token_file=token_file)
        if settings.tls_dir is not None:
            tls = TlsFiles.of_node(settings.tls_dir, settings.listen)
            access = replace(access, ca=tls.ca, certificate=tls.certificate, key=tls.key)
        self._executor.listen(
            settings.bound(settings.workers_listen),
            access,
            insecure=settings.insecure,
            # Reject a worker if one of its handlers cannot provide the guarantee that applies to it.
            admit=partial(Handler.promises, default=self._guarantee),
            services=[] if service is None else [service(access)],
        )

    def start(self) -> None:
        """Start watching the plugin directory, if there is one."""
        if self._plugins is not None:
            self._plugins.start()

    def stop(self) -> None:
        if self._plugins is not None:
            self._plugins.stop()

    def load(self, source: Source) -> None:
        """Load a source, or keep it for later if it is disabled.

        Unless the `no_rollback` setting is on, a new version is loaded on trial: the executor returns to the previous
        version if the first runs of the new one fail.
        """
        with self._lock:
            if source.name in self._disabled_names:
                self._disabled_sources[source.name] = source
            else:
                self._executor.load(source, trial=not self._settings.no_rollback)

    def _unload(self, name: str) -> None:
        with self._lock:
            self._disabled_sources.pop(name, None)
            self._executor.unload(name)

    def set_disabled(self, names: frozenset[str]) -> None:
        """Disable exactly the sources in `names`, and enable all others."""
        with self._lock:
            if names == self._disabled_names:
                return
            known = {each.source.name: each for each in self._executor.sources()}
            for name in names - self._disabled_names:
                if name in known:
                    self._disabled_sources[name] = known[name].source
                    self._executor.unload(name)
            for name in self._disabled_names - names:
                source = self._disabled_sources.pop(name, None)
                if source is not None:
                    self._executor.load(source)
            self._disabled_names = names

    def reload(self, name: str) -> HandlersView:
        """Reload the named source, or all if `name` is empty, in new processes. Raises `Refused` if none matches.

        Remote workers are skipped, because the node does not start them.
        """
        known = [
            each.source
            for each in self._executor.sources()
            if each.state is not SourceState.DISABLED and not each.source.is_remote and each.source.parts
        ]
        chosen = [source for source in known if name in ("", source.name)]
        if not known:
            raise Refused(
                f"nothing was reloaded, because node {self._name} has no reloadable handler source: workers load new "
                "code only when you restart them"
            )
        if not chosen:
            names = ", ".join(source.name for source in known) or "none"
            raise Refused(
                f"node {self._name} has no reloadable handler source named {name!r}; its reloadable sources: {names}; "
                "workers load new code only when you restart them"
            )
        for source in chosen:
            self.load(self._next_version(source))
        return self.view()

    def _next_version(self, current: Source) -> Source:
        """Return the source with a version that no earlier reload has used, such as `1.4+2` after `1.4+1`.

        The count continues from the last reload, which may still be loading, because the executor would ignore a
        second request for that version. It continues from `current` if the source was replaced, as a plugin can be.
        """
        with self._lock:
            last_reload = self._last_reloads.get(current.name, current)
            differs_only_in_version = replace(last_reload, version=current.version) == current
            latest = last_reload if differs_only_in_version else current
            self._last_reloads[current.name] = next_version = latest.again()
            return next_version

    def view(self) -> HandlersView:
        """Describe the loaded and disabled sources, and the plugins that were refused."""
        loaded = [
            SourceView(
                name=each.source.name,
                kind=each.source.kind.value,
                version=each.source.version,
                state=each.state.value,
                handlers=each.handlers,
                why=each.why,
                newest=each.newest,
                is_loading=each.is_loading,
                start_errors=each.start_errors,
            )
            for each in self._executor.sources()
            if each.state is not SourceState.DISABLED
            and each.source.parts  # a node without handlers has an empty source
        ]
        disabled = [
            SourceView(name=name, kind=source.kind.value, version=source.version, state="disabled")
            for name, source in tuple(self._disabled_sources.items())
        ]
        refused: Mapping[str, str] = {} if self._plugins is None else dict(self._plugins.refused)
        not_loaded = [
            SourceView(name=name, kind="plugin", version="", state="refused", why=why) for name, why in refused.items()
        ]
        return HandlersView(node=self._name, sources=(*loaded, *disabled, *not_loaded))
