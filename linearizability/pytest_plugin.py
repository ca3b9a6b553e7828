"""Provides the pytest fixture ``linearizable``, which records concurrent calls and checks them after the test.

    def test_counter(linearizable):
        counter = linearizable(Counter(), "counter")
        threads = [threading.Thread(target=counter.add, args=(1,)) for _ in range(4)]
        ...

A violation fails the test. The test also fails if the check is undecided or no call on an object completed, because
such a test proves nothing. Calls still in progress may or may not have happened, so a test should join its threads.
"""

from collections.abc import Generator, Mapping
from typing import Any

import pytest

from linearizability.history import CheckError
from linearizability.model import Model
from linearizability.recording import DEADLINE_S, Recording
from linearizability.shared_output.streams import displayed


class Linearizable:
    """The object that the ``linearizable`` fixture gives a test; it records calls on objects and checks them."""

    def __init__(self) -> None:
        self._recordings: list[tuple[Recording, float | None]] = []

    def __call__[T](
        self,
        subject: T,
        model: Model[Any] | str,
        *,
        names: Mapping[str, str] | None = None,
        raised: Mapping[type[BaseException], Any] | None = None,
        deadline_s: float | None = DEADLINE_S,
        initial: Any = None,
    ) -> T:
        """Return a proxy for ``subject`` whose calls are checked against ``model``; see ``Recording``."""
        recording = Recording(model, names=names, raised=raised, initial=initial)
        self._recordings.append((recording, deadline_s))
        return recording.of(subject)

    def verify(self) -> None:
        """Check all calls recorded so far, and fail the test unless they are known to be linearizable."""
        failures = []
        for recording, deadline_s in self._recordings:
            try:
                failure = recording.failure(deadline_s)
            except CheckError as error:
                failure = displayed(f"the recording cannot be checked: {error}")
            if failure is not None:
                failures.append(failure)
        if failures:
            pytest.fail("\n\n".join(failures), pytrace=False)


RECORDED: pytest.StashKey[Linearizable] = pytest.StashKey()


@pytest.fixture
def linearizable(request: pytest.FixtureRequest) -> Linearizable:
    """Record concurrent calls on any object, and fail the test if they are not linearizable."""
    recorded = request.node.stash[RECORDED] = Linearizable()
    return recorded


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    """Verify the recorded calls after a test that ended without an error."""
    yield
    if RECORDED in item.stash:
        item.stash[RECORDED].verify()
