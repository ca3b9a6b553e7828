"""Starts a node, or its state machine, for both entry points. This module imports nothing that costs time."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from importlib import import_module
from types import ModuleType

UNUSED = ("asyncio", "dateutil.parser")
"""Modules that libraries import for functions that a node never calls: a tenth of its start."""


class _Deferred(ModuleType):
    """Stands for a module, and imports it when something of it is used."""

    def __getattr__(self, name: str) -> object:
        if name.startswith("__"):  # the import system looks for these
            raise AttributeError(name)
        if sys.modules.get(self.__name__) is self:
            del sys.modules[self.__name__]
        return getattr(import_module(self.__name__), name)


@contextmanager
def deferred(names: Iterable[str]) -> Iterator[None]:
    """A context in which an import of one of these modules is put off until something of it is used."""
    substitutes = {name: _Deferred(name) for name in names if name not in sys.modules}
    sys.modules.update(substitutes)
    try:
        yield
    finally:
        for name, substitute in substitutes.items():
            if sys.modules.get(name) is substitute:
                del sys.modules[name]


@contextmanager
def without_garbage_collection() -> Iterator[None]:
    """A context for imports. What is imported stays, so there is no garbage to look for, now or at the end of the
    process: that would take a sixth of the time."""
    import gc

    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        if was_enabled:
            gc.enable()


@contextmanager
def quick_imports() -> Iterator[None]:
    """A context for importing the modules of a node: in it, this takes a third less time."""
    import os

    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")  # it would look for them in every installed package
    with without_garbage_collection(), deferred(UNUSED):
        if "rich" not in sys.modules:  # structlog would import it for tracebacks on a terminal
            sys.modules["rich"] = None  # type: ignore[assignment]
            import structlog  # noqa: F401

            del sys.modules["rich"]
        yield


def run_node(config: str, *, end_with_parent: bool = False, parent_id: int | None = None) -> int:
    """Run the node that a configuration file describes, to its end. Returns the exit status."""
    from pathlib import Path

    with quick_imports():
        from impl.cli import node_process as process
        from impl.runtime import shutdown as ending
    if end_with_parent:
        ending.end_with_parent(parent_id)
    return process.main(Path(config))


def run_state_machine(data_dir: str, *, parent_id: int | None = None) -> int:
    """Run the state machine of a node in this process, to its end or that of the parent. Returns the exit status."""
    from pathlib import Path

    with quick_imports():
        from impl.chat.out_of_process import server as serving
        from impl.runtime import shutdown as ending
    if parent_id is not None:
        ending.end_with_parent(parent_id)
    return serving.main(Path(data_dir))
