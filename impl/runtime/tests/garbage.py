"""Finds what only the cycle collector would free."""

import gc
from contextlib import contextmanager
from pathlib import Path
from types import FrameType

from telegraft import impl

LARGE_BYTES = 10_000


def _describe(item):
    """Name a frame of the product, or the holder of a large buffer. Return None for anything else."""
    if isinstance(item, FrameType):
        file = Path(item.f_code.co_filename)
        is_ours = file.is_relative_to(Path(impl.__file__).parent) and "tests" not in file.parts
        return item.f_code.co_qualname if is_ours else None
    is_ours = type(item).__module__.startswith("telegraft.impl.")
    sizes = [len(held) for held in gc.get_referents(item) if isinstance(held, bytes | bytearray)]
    return type(item).__name__ if is_ours and max(sizes, default=0) > LARGE_BYTES else None


@contextmanager
def leaving_no_cycles():
    """Assert that the block leaves no unreachable cycle with a frame or a buffer of the product."""
    was_enabled = gc.isenabled()
    gc.disable()
    gc.freeze()  # hides earlier garbage, and makes the collection quick
    try:
        yield
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect()
        leaked = sorted(set(filter(None, map(_describe, gc.garbage))))
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.unfreeze()
        if was_enabled:
            gc.enable()
    assert not leaked, leaked
