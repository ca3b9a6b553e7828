"""Starts a node or its state-machine process. Heavy imports are lazy, so that Ctrl-C is handled during them."""

import gc
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

lazy from telegraft.impl.chat.out_of_process import server
lazy from telegraft.impl.cli.node import node_process
lazy from telegraft.impl.runtime import output_queue
lazy from telegraft.impl.runtime.processes import shutdown


@contextmanager
def without_garbage_collection() -> Iterator[None]:
    """Suspend the garbage collector during imports, and exempt the imported objects from later collections.

    They live as long as the process, and scanning them would add a sixth to the startup time.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        if was_enabled:
            gc.enable()


@contextmanager
def _without_rich() -> Iterator[None]:
    """Make ``rich`` look absent. If it can, structlog imports 66 modules of it, for a format that no node uses."""
    if "rich" in sys.modules:
        yield
        return

    sys.modules["rich"] = None  # type: ignore[assignment]
    try:
        yield
    finally:
        del sys.modules["rich"]


@contextmanager
def fast_imports() -> Iterator[None]:
    """Speed up the imports of a node: no garbage collection, no ``rich``, and no search for pydantic plugins."""
    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")  # it would scan every installed distribution
    with without_garbage_collection(), _without_rich():
        yield


@contextmanager
def _ignoring_hangups() -> Iterator[None]:
    """Ignore SIGHUP, which asks for a reload: systemd would take it for a clean exit, and not restart the process.
    A node with certificates installs its own handler once it runs."""
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        yield
    finally:
        signal.signal(signal.SIGHUP, before)


@_ignoring_hangups()
def run_node(
    config: str | None, *, end_with_parent: bool = False, parent_id: int | None = None, bootstrap: bool = False
) -> int:
    """Run a node from its configuration file or the environment until it stops, and return the exit code."""
    if os.getpid() == 1:  # a container's first process would ignore SIGTERM until the node is ready to handle it
        signal.signal(signal.SIGTERM, lambda number, _: os._exit(128 + number))
    with fast_imports():
        main = node_process.main
    if end_with_parent:
        shutdown.end_with_parent(parent_id)
    with output_queue.queued_output():
        return main(None if config is None else Path(config), bootstrap=bootstrap)


@_ignoring_hangups()
def run_state_machine(data_dir: str, *, parent_id: int | None = None) -> int:
    """Run a node's state machine in this process until it or the parent stops, and return the exit code."""
    with fast_imports():
        main = server.main
    if parent_id is not None:
        shutdown.end_with_parent(parent_id)
    with output_queue.queued_output():
        return main(Path(data_dir))
