"""Draws lists of steps for property tests of asynchronous components, and plays them in virtual time."""

from itertools import product

import trio
from hypothesis import strategies as st
from trio.testing import wait_all_tasks_blocked

from telegraft.harness.simulation.runtime.scheduler import VirtualClock, run_deterministically
from telegraft.impl.node.replication.futures import DeadlineExceeded, LeaderChanged
from telegraft.impl.node.service import NotDone, OutcomeUnknown

MS = 1 / 1024
"""About a millisecond. Sums of it are exact, so events can coincide."""


def step(name, **choices):
    """Return a strategy for a call of the model's method ``name``, with one of the choices for each argument."""
    return st.sampled_from([(name, dict(zip(choices, values, strict=True))) for values in product(*choices.values())])


def step_lists(weights, pauses_s, min_size):
    """Return a strategy for steps, each with the pause after it. With None, the next step races with its effects."""
    kinds = st.sampled_from([kind for kind, weight in weights.items() for _ in range(weight)])
    return st.lists(st.tuples(kinds.flatmap(lambda kind: kind), st.sampled_from(pauses_s)), min_size=min_size)


def play(model, steps, seed):
    """Run the model's ``start``, each step in a task, and its ``finish``. ``check`` runs when all tasks wait."""

    async def call(name, arguments, task_status):
        task_status.started()
        await getattr(model, name)(**arguments)

    async def main():
        async with trio.open_nursery() as nursery:
            await model.start(nursery)
            for (name, arguments), pause_s in steps:
                await nursery.start(call, name, arguments)
                if pause_s is not None:
                    await settle(pause_s)
                    model.check()
            await model.finish()
            nursery.cancel_scope.cancel()

    run_deterministically(main, VirtualClock(), seed)


async def settle(pause_s=0):
    if pause_s:
        await trio.sleep(pause_s)
    await wait_all_tasks_blocked()


async def outcome_of(call):
    """Return the response to a request, or the error with which it ends."""
    try:
        return await call
    except (NotDone, OutcomeUnknown, LeaderChanged, DeadlineExceeded) as error:
        return error


def summary(outcome):
    """Return the reason for a refusal, the type of another error, or the response."""
    if isinstance(outcome, NotDone):
        return outcome.reason
    return type(outcome) if isinstance(outcome, Exception) else outcome
