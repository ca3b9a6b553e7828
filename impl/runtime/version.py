"""The version of this Telegraft installation."""

import importlib.metadata
from functools import cache


@cache
def version() -> str:
    """Return the installed version, or an empty string for a source tree that is not installed."""
    try:
        return importlib.metadata.version("telegraft")
    except importlib.metadata.PackageNotFoundError:
        return ""
