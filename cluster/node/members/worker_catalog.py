"""The handlers of the cluster's workers, decoded from the manifests in the ledger.

A manifest is *live* while a worker with an open session has it. Its declarations then count like those of another node.
Of the other manifests, only the names count, so that tasks are accepted while there is no worker.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Collection, Mapping
from itertools import chain

from quorate.cluster.node.members.handler_directory import EMPTY_DIRECTORY, HandlerDirectory
from quorate.cluster.node.members.workers_table import WorkersTable
from quorate.cluster.values.workers.handler_patterns import ByHandler, HandlerNames
from quorate.cluster.values.workers.manifest import Manifest, decode_manifest, hidden_in, names_in
from quorate.executor import Handler, HandlerError

_log = logging.getLogger(__name__)


class WorkerCatalog:
    """Thread-safe. The attributes are replaced as a whole by `refresh`.

    Attributes:
        live: The live manifests, by digest.
        declared: Their handlers, by name. Where they differ, the one with which a worker last attached.
        directory: All versions of those handlers, and the names in all manifests.
    """

    def __init__(self, table: WorkersTable) -> None:
        self.table = table
        self.live: Mapping[bytes, Manifest] = {}
        self.declared: Mapping[str, Handler] = {}
        self.directory = EMPTY_DIRECTORY
        self._lock = threading.Lock()
        self._names: Mapping[bytes, Collection[str]] = {}  # of each complete manifest
        self._hidden: Mapping[bytes, Collection[tuple[str, frozenset[str]]]] = {}  # likewise
        self._source_names: dict[bytes, str] = {}

    def manifest(self, digest: bytes) -> Manifest | None:
        """Return a stored manifest, or None if there is none or this version cannot read it."""
        if (live := self.live.get(digest)) is not None:
            return live
        stored = self.table.manifests.get(digest)
        try:
            return decode_manifest(stored.data) if stored is not None and stored.is_complete else None
        except HandlerError as error:
            _log.debug("manifest_not_read digest=%s why=%s", digest.hex(), error)
            return None

    def source_name(self, manifest: Manifest) -> str:
        """Return the name under which operators list and disable the workers that have a manifest."""
        from quorate.executor.internal_api import source_name_of  # imported late, because it loads gRPC

        if (name := self._source_names.get(manifest.digest)) is None:
            name = self._source_names[manifest.digest] = source_name_of(manifest.handlers.values())
        return name

    def refresh(self, open_sessions: Collection[int]) -> None:
        with self._lock:
            in_use = {worker.digest for worker in self.table.workers.values() if worker.session in open_sessions}
            stored = {digest: each for digest, each in self.table.manifests.items() if each.is_complete}
            live = {digest: found for digest in stored if digest in in_use and (found := self.manifest(digest))}
            if live.keys() == self.live.keys() and stored.keys() == self._names.keys():
                return
            self._names = {
                digest: self._names.get(digest) or list(map(sys.intern, names_in(each.data)))
                for digest, each in stored.items()
            }
            self._hidden = {
                digest: self._hidden[digest] if digest in self._hidden else hidden_in(each.data)
                for digest, each in stored.items()
            }
            self._source_names = {digest: name for digest, name in self._source_names.copy().items() if digest in live}
            self.live = live
            handlers = [each for manifest in live.values() for each in manifest.handlers.values()]
            self.declared = ByHandler({each.name: each for each in handlers})
            names = HandlerNames(chain(*self._names.values()))
            self.directory = HandlerDirectory.of_workers(handlers, names, chain(*self._hidden.values()))
