"""The pools of handlers that declare `concurrency`, and so have workers of their own.

Such a worker may hold something scarce, such as a model on a GPU. A handler therefore never has more workers than its
pool's size, even counting those that are being replaced and those of its previous version.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorate.executor.handlers.declaration import Handler
from quorate.executor.scheduling.pools.pool import SEPARATE_LOOPS, Pool, PoolKey
from quorate.executor.values.task import Form


def pool_key(handler: Handler, form: Form, *, is_separate: bool) -> PoolKey:
    """Return the key of the pool for a handler's tasks. `form` and `is_separate` are what their label asks for."""
    if is_separate and form is Form.LOOP:
        return handler.source, SEPARATE_LOOPS
    return handler.source, (handler.name,) if handler.has_own_workers else form


def own_pool(handler: Handler, cores: int) -> Pool:
    """Create the handler's pool, whose workers start immediately."""
    concurrency, form = handler.max_running or 1, _form(handler)
    slots_per_runner = 1 if form.is_single else concurrency
    pool = Pool(form, slots_per_runner=slots_per_runner, cores=cores, source=handler.source)
    pool.handler, pool.reserve = handler.name, 0
    pool.slots, pool.processes = concurrency, concurrency // slots_per_runner
    pool.cores_per_runner = max(1, cores // pool.processes)
    pool.is_wanted = pool.is_used = True
    return pool


def runners_allowed(pool: Pool, own_pools: Iterable[Pool]) -> int:
    """Return how many more workers the handler of an own pool may start."""
    return pool.processes - sum(len(other.runners) for other in own_pools if other.handler == pool.handler)


def _form(handler: Handler) -> Form:
    if handler.isolate or handler.batch is not None:
        return Form.PROCESS
    if handler.is_async:
        return Form.LOOP
    return Form.THREADS if handler.threads else Form.PROCESS
