"""Attributes a mistake in an adapter or a workload to its method and line, rather than to the harness."""

import inspect
import reprlib
import traceback
from collections.abc import Callable
from pathlib import Path
from types import CodeType
from typing import Any

import msgspec
import trio

from telegraft.harness.message import Text, as_message, one_line
from telegraft.harness.workloads.words import Words, words_of
from telegraft.harness.workloads.workload import Workload
from telegraft.impl.runtime.output import leaf_exceptions

MODULE = "telegraft_system_"
"""Prefix of the module names of adapters that are loaded from files."""

ERROR_COLUMNS = 1000


class AdapterError(BaseException):
    """A mistake that ends the run. Not an ``Exception``, so that it is not mistaken for a single failed call."""


def call_method(method: Callable[..., Any], *arguments: Any) -> Any:
    """Call a method that must neither fail nor be async. Raises ``AdapterError``."""
    try:
        result = method(*arguments)
        if inspect.isgenerator(result):  # its code has not run yet
            result = list(result)
    except BaseException as error:
        if is_interruption(error):
            raise
        raise failure(method, error) from error

    if inspect.iscoroutine(result):
        result.close()
        raise AdapterError(f"{describe_method(method)} must not be async")
    return result


def is_interruption(error: BaseException) -> bool:
    return any(isinstance(leaf, trio.Cancelled | KeyboardInterrupt | GeneratorExit) for leaf in leaf_exceptions(error))


def failure(method: object, error: BaseException) -> AdapterError:
    """Return the error for a method that raised ``error``."""
    return AdapterError(f"{_name(method)} failed: {summarize(error)}{locate(error, method) or _definition(method)}")


def wrong_result(method: object, result: object, expected: str) -> AdapterError:
    """Return the error for a method whose result is unusable."""
    return AdapterError(f"{describe_method(method)} returned {reprlib.repr(result)}; expected {expected}")


def require_json(method: object, result: object) -> None:
    """Raise ``AdapterError`` unless the history can hold a method's result."""
    try:
        msgspec.json.encode(result)
    except Exception as error:
        raise wrong_result(method, result, f"only JSON values ({error})") from None


def describe_mistake(error: BaseException) -> Text:
    """Describe an error that ended a run, or return "" if it is not the adapter's."""
    if isinstance(error, AdapterError):
        return as_message(error)
    if frames := _adapter_frames(error, None):  # a callback, such as one that ``supervised_node`` has installed
        code, _ = frames[0]
        return f"`{code.co_name}` of the adapter failed: {summarize(error)}{locate(error)}"
    return ""


def describe_method(method: object) -> str:
    """Return the name of a method, with the file and line of its definition."""
    return _name(method) + _definition(method)


def summarize(error: BaseException, columns: int = ERROR_COLUMNS) -> str:
    """Return the type and the message on one line. The message often comes from the service."""
    return one_line(f"{type(error).__name__}: {error}" if str(error) else type(error).__name__, columns)


def locate(error: BaseException, method: object = None) -> str:
    """Return the error's last line in an adapter file or in the module of ``method``, as a suffix, or ""."""
    frames = _adapter_frames(error, getattr(method, "__module__", None))
    return _location(*frames[-1]) if frames else ""


def _adapter_frames(error: BaseException, module: str | None) -> list[tuple[CodeType, int]]:
    frames = []
    for frame, line in traceback.walk_tb(error.__traceback__):
        name = str(frame.f_globals.get("__name__"))
        if name == module or name.startswith(MODULE):
            frames.append((frame.f_code, line))
    return frames


def _name(method: object) -> str:
    return _words(method).of(str(getattr(method, "__name__", method)))


def _words(method: object) -> Words:
    owner = getattr(getattr(method, "__wrapped__", method), "__self__", None)
    return Words("the workload") if isinstance(owner, Workload) else words_of(owner)


def _definition(method: object) -> str:
    code = getattr(getattr(method, "__wrapped__", method), "__code__", None)
    return _location(code, code.co_firstlineno) if code and code.co_name not in _words(method).terms else ""


def _location(code: CodeType, line: int) -> str:
    return f" ({Path(code.co_filename).name}, line {line})"
