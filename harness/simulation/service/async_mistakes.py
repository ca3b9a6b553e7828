"""Recognizes a missing ``await`` and the use of asyncio in a user's operations."""

import inspect
import traceback
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.service.diagnosis import UNUSABLE, is_users, place

NEVER_AWAITED = "was never awaited"

ASYNCIO_ADVICE = "They run under trio, not asyncio: wait with client.sleep, and overlap calls with a trio nursery"


def comes_from_asyncio(error: BaseException) -> bool:
    return any(frame.f_globals.get("__package__") == "asyncio" for frame, _ in traceback.walk_tb(error.__traceback__))


@contextmanager
def requiring_awaits(journal: Journal) -> Iterator[None]:
    """Fail the run if the operations drop a coroutine. Its checks never run, and an assertion takes it for true."""
    show = warnings.showwarning

    def observe(message: Warning | str, category: type[Warning], filename: str, *rest: Any) -> None:
        if str(message).endswith(NEVER_AWAITED):
            for frame, line in traceback.walk_stack(inspect.currentframe()):
                if frame.f_code.co_filename != filename:
                    continue
                if is_users(frame.f_globals.get("__name__", "")):
                    journal.fail(UNUSABLE, f"an `await` is missing{place(frame, line)}: {message}")
                    return
                if frame.f_globals.get("__package__") == __package__:  # a variable held it until the operations ended
                    journal.fail(UNUSABLE, f"an `await` is missing in the operations: {message}")
                    return
        show(message, category, filename, *rest)

    with warnings.catch_warnings():
        warnings.filterwarnings("always", f".*{NEVER_AWAITED}", RuntimeWarning)
        warnings.showwarning = observe  # type: ignore[assignment]
        yield
