"""Performs one chaos run.

`run_chaos` goes through these steps:

1. Start Kafka brokers and nodes in a directory of their own, on loopback. A `Sandbox` gives the faults access to them.
2. Submit tasks at a steady rate. Each task leaves its effect: a line in `effects.log`, or a transfer between accounts
   in a test database, the *bank*. Further clients, the *callers*, make every kind of call through the faulty network.
3. Inject the planned faults, one at a time. During some of them, an operator action such as a rolling restart runs
   too, which is called *maintenance*.
4. Wait for the cluster to recover and finish its tasks, and stop it.
5. Read the effects. All processes have exited by then, so late effects are included.

The result is a `History` of everything that was observed. The caller checks the history for broken guarantees.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from quorate.cluster.chaos.brokers import Brokers
from quorate.cluster.chaos.checking.history import History, InjectedFault
from quorate.cluster.chaos.checking.leaks import leftover_processes
from quorate.cluster.chaos.checking.offset_sampler import OffsetSampler
from quorate.cluster.chaos.checking.witness import Witness
from quorate.cluster.chaos.injection.faults import Fault, SetClock, TargetUnavailable
from quorate.cluster.chaos.injection.kinds import KINDS, MULTI_BROKER_KINDS
from quorate.cluster.chaos.injection.machines import SimulatedMachines
from quorate.cluster.chaos.injection.maintenance import maintain
from quorate.cluster.chaos.injection.network import PROXY_HOST, Network, proxy_address
from quorate.cluster.chaos.injection.plan import PlannedFault, Target, plan_faults
from quorate.cluster.chaos.load.bank import OPENING_CENTS, create_sqlite_bank, open_bank, read_bank, without_password
from quorate.cluster.chaos.load.callers import Callers
from quorate.cluster.chaos.load.dead_retries import DeadRetries
from quorate.cluster.chaos.load.limits_and_schedule import add_limits_and_schedule
from quorate.cluster.chaos.load.orders import Orders
from quorate.cluster.chaos.load.submitter import Submitter
from quorate.cluster.chaos.load.workload import (
    BACKLOG_TASKS,
    BACKLOG_TASKS_PER_S,
    BANK_VARIABLE,
    HANDLERS,
    SPECIAL_VARIABLE,
    backlog_task,
    draw_task,
    read_effects,
)
from quorate.cluster.chaos.recovery import CLIENT_TIMEOUT_S, POLL_S, await_recovery
from quorate.cluster.chaos.sandbox import Sandbox
from quorate.cluster.chaos.user_config import DEFAULTS, environment_of
from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.settings import NodeSettings
from quorate.executor import Guarantee

EXTRA_WORKERS = 2  # for the first node, which therefore also runs tasks from the other nodes' partitions
PREFIX = "quorate"  # the prefix of the Kafka topic names
SETTING_PREFIX = "QUORATE_"  # environment variables with this prefix are hidden from the test cluster
INHERITED_VARIABLES = ("QUORATE_CACHE",)  # the exceptions

# Values of `InjectedFault.kind` for events that are recorded like faults, but were not injected.
UNEXPECTED_EXIT = "a node ended by itself"
UNEXPECTED_WORKER_EXIT = "a remote worker ended by itself"
NO_FAULT = "maintenance alone"  # the accompanying fault was skipped

Progress = Callable[[str], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunConfig:
    """The parameters of a run.

    Attributes:
        length_s: How long faults are injected.
        module, task, guarantee: The module, name and delivery guarantee of the user's own handler, if any.
        witness: Where that handler's effects can be read.
        database: The URL of a PostgreSQL server for the bank. Without it, the bank is a SQLite file.
        settings: The nodes' settings, from the file `config` if there is one.
        only: If not empty, only faults whose name contains one of these words are injected.
    """

    seed: int
    length_s: float
    nodes: int = 3
    module: str = ""
    task: str = ""
    guarantee: Guarantee = Guarantee.AT_LEAST_ONCE
    witness: str = ""
    database: str = ""
    brokers: int = 1
    config: Path | None = None
    settings: NodeSettings = DEFAULTS
    only: tuple[str, ...] = ()

    def command(self) -> list[str]:
        """Return the command line that repeats this run."""
        user_options = ["--handlers", self.module, "--task", self.task] if self.task else []
        user_options += ["--witness", without_password(self.witness)] if self.witness else []
        user_options += ["--database", without_password(self.database)] if self.database else []
        user_options += ["--config", str(self.config)] if self.config else []
        run_options = ["--minutes", f"{self.length_s / 60:g}", "--nodes", str(self.nodes)]
        if self.brokers > 1:
            run_options += ["--brokers", str(self.brokers), "--acks", self.settings.acks]
        if self.only:
            run_options += ["--faults", ",".join(self.only)]
        return ["quorate", "chaos", "--seed", str(self.seed), *run_options, *user_options]

    def plan(self) -> list[PlannedFault]:
        return plan_faults(self.kinds(), seed=self.seed, length_s=self.length_s, nodes=self.nodes)

    def kinds(self) -> tuple[Fault, ...]:
        """Return the selected kinds of faults. Raises `SettingsError` if a word in `only` matches none."""
        kinds = KINDS + (MULTI_BROKER_KINDS if self.brokers > 1 else ())
        if unknown := [word for word in self.only if not any(word in kind.name for kind in kinds)]:
            names = ", ".join(kind.name for kind in kinds)
            raise SettingsError(f"--faults: no fault has {unknown[0]!r} in its name; available faults: {names}")
        return tuple(kind for kind in kinds if not self.only or any(word in kind.name for word in self.only))


def run_chaos(run_config: RunConfig, folder: Path, progress: Progress) -> History:
    """Perform a run in the empty `folder`, passing progress messages to `progress`.

    Raises `QuorateError` or `BrokerError` if the run could not be performed.
    """
    witness = Witness(run_config.witness) if run_config.witness else None
    with open_bank(folder / "accounts.sqlite", run_config.database) as bank:
        history = _run_cluster(run_config, folder, bank, progress)
        balances, transfers = read_bank(bank)
    if run_config.database:  # keep a local copy, because the schema has been dropped
        create_sqlite_bank(folder / "accounts.sqlite", balances, transfers)
    return replace(
        history,
        transfers=transfers,
        balances=balances,
        opening_cents=OPENING_CENTS,
        user_effect_counts=None if witness is None else witness.effects(),
        user_guarantee=run_config.guarantee,
    )


def _run_cluster(run_config: RunConfig, folder: Path, bank: str, progress: Progress) -> History:
    """Start the cluster, run the workload and the faults, and stop the cluster."""
    effects = folder / "effects.log"
    with ExitStack() as cleanup:
        cleanup.enter_context(_isolated_environment({BANK_VARIABLE: bank}))
        progress(
            f"starting {'a broker' if run_config.brokers == 1 else f'{run_config.brokers} brokers'} and {run_config.nodes} nodes"
        )
        sandbox = _start_cluster(run_config, folder / "cluster", effects, cleanup)
        make_task = partial(draw_task, run_config.seed, effects=effects, user_handler=run_config.task)
        with Client(sandbox.addresses, timeout_s=CLIENT_TIMEOUT_S) as client:
            add_limits_and_schedule(client, effects)
        sandbox.orders.start()  # a second workload, which submits its tasks through the transactional outbox
        offsets = OffsetSampler(sandbox.brokers.bootstrap, PREFIX)
        # The sampler records which tasks Kafka would deliver again. It is useless with several brokers and `acks=1`,
        # because Kafka then acknowledges records before they are readable.
        if run_config.brokers == 1 or run_config.settings.acks == "all":
            offsets.start()
            cleanup.callback(offsets.stop)
        submitter = Submitter(sandbox.addresses, make_task, folder / "submits.jsonl")
        started_s = time.time()
        # These tasks wait behind a rate limit until the faults are over. The regular submits use positive numbers.
        backlog = min(BACKLOG_TASKS, 1 + int(BACKLOG_TASKS_PER_S * run_config.length_s))
        submitter.submit_backlog({-number: backlog_task(-number, effects) for number in range(1, backlog + 1)})
        submitter.start()
        cleanup.callback(submitter.stop, 0.0)
        dead_retries = DeadRetries(sandbox.addresses)
        dead_retries.start()
        cleanup.callback(dead_retries.stop)
        callers = Callers(list(map(proxy_address, sandbox.addresses.split(","))), run_config.seed, sandbox.views)
        cleanup.callback(callers.stop)
        callers.start()
        faults = _inject_faults(run_config, sandbox, submitter, progress)
        callers.stop()
        progress("fault injection is complete; waiting for all tasks to finish")
        history = await_recovery(sandbox, submitter, dead_retries, faults, effects)
    return replace(
        history,
        started_s=started_s,
        effects=read_effects(effects),
        leaks=[*history.leaks, *leftover_processes(folder)],
        offset_samples=offsets.samples,
        calls=callers.calls,
        nodes=frozenset(sandbox.names),
        node_samples=callers.samples,
    )


def _start_cluster(run_config: RunConfig, folder: Path, effects: Path, cleanup: ExitStack) -> Sandbox:
    """Start the network, the brokers and the nodes. `cleanup` stops them in reverse order."""
    # Each node has its own Kafka listener, so that its link to Kafka can be disturbed separately.
    listeners = [f"NODE{number + 1}" for number in range(run_config.nodes)]
    brokers = Brokers(folder, run_config.brokers, listeners, PROXY_HOST)
    kafka = [brokers.addresses_of(listener) for listener in listeners]
    modules = [HANDLERS, *([run_config.module] if run_config.module else [])]
    names = [f"node{number + 1}" for number in range(run_config.nodes)]
    machines = SimulatedMachines(folder / "machines", names)  # simulates clock and disk faults in each node's processes
    workers = run_config.settings.workers or 1
    special_node = names[-1]  # the only node with the handler `chaos_special`
    submit_ports = dict(zip(names, free_ports(len(names)), strict=True))  # fixed, so that they can have proxies
    cluster = LocalCluster(
        folder,
        run_config.nodes,
        modules,
        kafka=brokers.bootstrap,
        prefix=PREFIX,
        workers=workers,
        workers_by_node=[workers + EXTRA_WORKERS, *[workers] * (run_config.nodes - 1)],
        guarantee=run_config.settings.guarantee,
        result_ttl_s=run_config.settings.result_ttl_s,
        peer_host=PROXY_HOST,
        kafka_by_node=[",".join(addresses) for addresses in kafka],
        environment=lambda name: {
            **machines.environment(name),
            **environment_of(run_config.settings),
            "QUORATE_SUBMIT_PORT": str(submit_ports[name]),
            SPECIAL_VARIABLE: "1" if name == special_node else "",
        },
    )
    nodes = cluster.plan()["nodes"]
    peers = {node["name"]: node["peer"] for node in nodes}
    apis = {node["name"]: [proxy_address(node["api"]), f"{PROXY_HOST}:{submit_ports[node['name']]}"] for node in nodes}
    network = cleanup.enter_context(Network(peers, dict(zip(peers, kafka, strict=True)), apis))
    cleanup.callback(brokers.stop)
    brokers.start()
    cleanup.callback(cluster.down)
    cluster.up()
    orders = Orders(",".join(node["api"] for node in nodes), folder, effects)
    cleanup.callback(orders.close)
    sandbox = Sandbox(
        cluster, brokers, network, machines, orders, run_config.settings.grace_s, environment_of(run_config.settings)
    )
    cleanup.callback(sandbox.close)
    cleanup.callback(sandbox.remote_workers.close)
    sandbox.remote_workers.start()
    with Client(sandbox.addresses, timeout_s=CLIENT_TIMEOUT_S) as client:
        sandbox.remote_workers.await_sessions(client)
    return sandbox


def _inject_faults(
    run_config: RunConfig, sandbox: Sandbox, submitter: Submitter, progress: Progress
) -> list[InjectedFault]:
    """Inject the planned faults. A fault that ends late delays the next ones, so they never overlap.

    A fault's `trouble` says what went wrong while it was injected or ended, such as a node not coming back. Injection
    then stops, because the next fault assumes a healthy cluster, and could wipe the only copy of the Raft state.
    """
    kinds = {kind.name: kind for kind in run_config.kinds()}
    began, faults = time.monotonic(), []
    for planned in run_config.plan():
        time.sleep(max(0.0, began + planned.at_s - time.monotonic()))
        if submitter.refused:  # a submit was permanently refused, so the load has stopped
            break
        faults += _unexpected_exits(sandbox)
        try:
            names = _target_nodes(planned, kinds[planned.kind], sandbox)
        except TargetUnavailable as error:
            progress(f"{time.monotonic() - began:7.1f} s  {planned.kind}: fault skipped: {error}")
            continue
        duration = f" for {planned.lasts_s:.1f} s" if planned.lasts_s else ""
        targets = f" ({', '.join(names)})" if names else ""
        meanwhile = f", while {planned.maintenance}" if planned.maintenance else ""
        progress(
            f"{time.monotonic() - began:7.1f} s  {planned.kind}{targets}{duration}{meanwhile}; {len(submitter.accepted)} tasks so far"
        )
        try:
            injected = _inject_with_maintenance(planned, kinds[planned.kind], names, sandbox)
            faults.append(injected)
            if injected.trouble:
                progress(f"           no further faults will be injected: {injected.trouble}")
                break
        except TargetUnavailable as error:
            progress(f"           fault skipped: {error}")
    return faults + _unexpected_exits(sandbox)


def _unexpected_exits(sandbox: Sandbox) -> list[InjectedFault]:
    """Restart the nodes and workers that are down between two faults, and report the exits that no fault explains."""
    exited, now_s = sandbox.exited_nodes(), time.time()
    expected = [name for name in exited if sandbox.is_exit_expected(name)]
    sandbox.start(list(exited))
    event = partial(InjectedFault, kind=UNEXPECTED_EXIT, began_s=now_s, ended_s=now_s)
    workers = sandbox.remote_workers
    of_workers = [
        event(kind=UNEXPECTED_WORKER_EXIT, names=(name,), trouble=f"unexpected exit; log: {workers.log_tail()}")
        for name in workers.exited()
    ]
    if of_workers:
        workers.start()
    return of_workers + [
        event(names=(name,), trouble=f"unexpected exit; last log line: {last_line}")
        for name, last_line in exited.items()
        if name not in expected
    ]


def _target_nodes(planned: PlannedFault, kind: Fault, sandbox: Sandbox) -> tuple[str, ...]:
    """Return the names of the planned nodes, or of the node or worker that has the target's role now."""
    if kind.target in (Target.REMOTE_WORKER, Target.HOST):
        if (worker := sandbox.busiest_remote_worker()) is None:
            raise TargetUnavailable("no remote worker is running a task")
        return (worker.node if kind.target is Target.HOST else worker.name,)
    leader = sandbox.leader() if kind.target is Target.LEADER else None
    return (leader,) if leader else tuple(sandbox.names[index] for index in planned.places)


def _inject_with_maintenance(
    planned: PlannedFault, kind: Fault, names: tuple[str, ...], sandbox: Sandbox
) -> InjectedFault:
    """Inject a fault while its planned maintenance, if any, runs in another thread."""
    if planned.maintenance is None:
        return _inject(planned, kind, names, sandbox)
    maintained_node = sandbox.names[planned.maintained]
    with ThreadPoolExecutor(1, "chaos-maintenance") as operator:
        maintenance = operator.submit(maintain, planned.maintenance, maintained_node, sandbox)
        began_s = time.time()
        # This placeholder is returned if the fault is skipped, so that the maintenance is still recorded.
        injected = InjectedFault(kind=NO_FAULT, names=(maintained_node,), began_s=began_s, ended_s=began_s)
        try:
            with suppress(TargetUnavailable):
                injected = _inject(planned, kind, names, sandbox)
            while not wait([maintenance], POLL_S).done:
                sandbox.restart_expected_exits()
            maintenance.result()
        except Unavailable as error:
            injected = replace(injected, trouble="; ".join(filter(None, (injected.trouble, str(error)))))
        except BaseException:
            sandbox.is_aborted.set()
            raise
    return replace(injected, maintenance=planned.maintenance.value, maintenance_ended_s=time.time())


def _inject(planned: PlannedFault, kind: Fault, names: tuple[str, ...], sandbox: Sandbox) -> InjectedFault:
    began_s, trouble = time.time(), ""
    try:
        try:
            kind.begin(sandbox, names)
            time.sleep(planned.lasts_s)
        finally:
            kind.end(sandbox, names)
    except Unavailable as error:  # a node did not exit or recover in time
        trouble = str(error)
    max_error_s = kind.max_error_s if isinstance(kind, SetClock) else 0.0
    return InjectedFault(
        kind=kind.name,
        names=names,
        began_s=began_s,
        ended_s=time.time(),
        trouble=trouble,
        clock_off_s=max_error_s,
        is_one_machine=kind.is_one_machine,
    )


@contextmanager
def _isolated_environment(settings: dict[str, str]) -> Generator[None, None, None]:
    """Temporarily replace the `QUORATE_*` environment variables, which configure a real cluster, with `settings`."""
    before = dict(os.environ)
    for name in before:
        if name.startswith(SETTING_PREFIX) and name not in INHERITED_VARIABLES:
            del os.environ[name]
    os.environ.update(settings)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)
