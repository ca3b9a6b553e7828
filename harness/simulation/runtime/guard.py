"""Detects real sockets, threads and child processes in a simulation, which would make it unrepeatable."""

import inspect
import sys
import threading
import traceback
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from functools import cache

from telegraft.harness.simulation.runtime.scheduler import observing_threads

RESOURCES = {
    "socket.__new__": "socket",
    **dict.fromkeys(("subprocess.Popen", "os.fork", "os.posix_spawn", "os.system"), "child process"),
}
"""What each forbidden audit event creates."""

LIBRARIES = sys.stdlib_module_names | {"trio", "anyio", "outcome"}
"""The packages that create resources on behalf of their callers."""

_guards: dict[int, Callable[[str], None]] = {}  # by thread


class Escape(Exception):
    """Simulated code has used a real socket, thread or child process."""


def _is_caller(module: str) -> bool:
    return module.partition(".")[0] not in LIBRARIES and module not in (__name__, observing_threads.__module__)


def _calling_line() -> tuple[str, int]:
    """Return the module and line of the innermost call on the stack that is not in a library."""
    for frame, line in traceback.walk_stack(inspect.currentframe()):
        module = frame.f_globals.get("__name__", "")
        if _is_caller(module):
            return module, line
    return "", 0


@cache
def _install_hook() -> None:
    def hook(event: str, _: object) -> None:
        if event in RESOURCES and (guard := _guards.get(threading.get_ident())):
            guard(RESOURCES[event])

    sys.addaudithook(hook)  # it cannot be removed


@contextmanager
def forbid_escapes(exempt: Collection[str] = ()) -> Iterator[None]:
    """Raise ``Escape`` if this thread creates a real socket, thread or child process during the block.

    The modules named in ``exempt`` are allowed to. The exception is raised at the offending call, and again when the
    block ends in case it was caught. A thread that trio did not start is reported only when the block ends.
    """
    escapes: list[Escape] = []

    def guard(resource: str) -> None:
        module, line = _calling_line()
        if module not in exempt:
            escapes.append(Escape(f"{module}, line {line}, created a real {resource}: use a simulated one instead"))
            raise escapes[-1]

    # Not every Python version has an audit event for new threads, so a profile hook detects them.
    def on_new_thread(*_: object) -> None:
        sys.setprofile(None)
        escapes.append(Escape(f"the real thread {threading.current_thread().name} ran: use a simulated one instead"))

    _install_hook()
    profile = threading.getprofile()
    threading.setprofile(on_new_thread)
    _guards[threading.get_ident()] = guard
    try:
        with observing_threads(lambda: guard("thread")):
            yield
    finally:
        threading.setprofile(profile)
        del _guards[threading.get_ident()]
        if escapes:
            raise escapes[0]
