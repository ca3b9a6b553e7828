"""Runs each example of an asynchronous property test on a clock of its own."""

from functools import partial, wraps

import trio
from trio.testing import MockClock


def in_virtual_time(test):
    @wraps(test)
    def run(*arguments, **keywords):
        trio.run(partial(test, *arguments, **keywords), clock=MockClock(autojump_threshold=0))

    return run
