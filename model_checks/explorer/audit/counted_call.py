"""Measures the work of a call in lines of Python, which is the same on every machine, unlike its time."""

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any


def counted_call[T](function: Callable[[], T], max_lines: int) -> tuple[T, int]:
    """Return a function's result, and how many lines it ran. After ``max_lines``, it runs uncounted at full speed."""
    lines = 0

    def count(frame: FrameType, event: str, argument: Any) -> Any:
        nonlocal lines
        lines += 1
        if lines >= max_lines:
            sys.settrace(None)
        return count

    earlier = sys.gettrace()
    sys.settrace(count)
    try:
        result = function()
    finally:
        sys.settrace(earlier)
    return result, lines
