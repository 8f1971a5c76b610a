"""Injects faults and operator actions into the scheduler simulation."""

from __future__ import annotations

from quorate.executor.values.task import Lane, Limits, Status
from tests.lanes.plan import Fault
from tests.lanes.world import World

BACK_OFF_S = 11.0  # the longest delay of the next start after early deaths


def inject(world: World, fault: Fault) -> None:
    """Start a fault and schedule its end."""
    world.log(f"trouble: {fault}")
    until_s = world.now + fault.for_s
    match fault.what:
        case "memory":
            world.memory_share = 0.85
            world.after(fault.for_s, lambda: _memory_again(world))
        case "early deaths":
            world.early_deaths_until_s = until_s
            world.disturbed_s = max(world.disturbed_s, until_s + BACK_OFF_S)
            _kill_one(world)
        case "silent":
            world.silent_until_s = until_s
            _kill_one(world)
        case "kills":
            _kill_some(world, until_s)
        case "cancels":
            _cancel_some(world, until_s)
        case "take":
            for task in world.scheduler.backlog.take([fault.name], [Lane.CPU_LONG]):
                world.end(task, Status.RETURNED)
        case "pause":
            _tune(world, fault, Limits(paused_handlers=frozenset([fault.name])))
        case "limit":
            _tune(world, fault, Limits(handlers={fault.name: fault.number}))
        case "pause lane":
            lane = list(Lane)[fault.number % 4]
            _tune(world, fault, Limits(paused_lanes=frozenset([lane]), lanes={lane: fault.number}))
        case "workers":
            _tune(world, fault, Limits(workers=fault.number, loop_tasks_max=10, io_threads_max=5))
        case _:
            raise ValueError(fault.what)


def _memory_again(world: World) -> None:
    world.memory_share = 0.3


def _tune(world: World, fault: Fault, limits: Limits) -> None:
    world.tune(limits)
    world.after(fault.for_s, lambda: world.tune(Limits()))


def _kill_one(world: World) -> None:
    for runner in list(world.runners.values())[:1]:
        world.die(runner)


def _kill_some(world: World, until_s: float) -> None:
    if world.now < until_s:
        alive = list(world.runners.values())
        if alive:
            world.die(world.rng.choice(alive))
        world.after(world.rng.expovariate(4.0), lambda: _kill_some(world, until_s))


def _cancel_some(world: World, until_s: float) -> None:
    if world.now < until_s:
        if world.open:
            seq = world.rng.choice(list(world.open))
            waiting = world.scheduler.backlog.withdraw(lambda task: task.seq == seq, world.now)
            for task in waiting:
                world.end(task, Status.CANCELLED)
            for _, number in world.scheduler.runners.find({seq}):
                assert not waiting
                assert world.scheduler.runners.task(number) is not None
        world.after(world.rng.expovariate(10.0), lambda: _cancel_some(world, until_s))
