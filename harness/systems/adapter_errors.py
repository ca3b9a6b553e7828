"""Errors of an adapter in words, with the line of its file: the reader is its author."""

from __future__ import annotations

import traceback
from pathlib import Path

from harness.systems.system import NotDone

MODULE = "telegraft_system_"
"""The names of modules that adapters in files become begin with it."""


def words(error: BaseException) -> str:
    """``KeyError: 'value' (my_service.py, line 41)``. An error that the service or the network has caused, and one from
    elsewhere, goes without the line."""
    said = f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
    if isinstance(error, NotDone | OSError):
        return said
    own = [
        (frame.f_code.co_filename, line)
        for frame, line in traceback.walk_tb(error.__traceback__)
        if str(frame.f_globals.get("__name__")).startswith(MODULE)
    ]
    return f"{said} ({Path(own[-1][0]).name}, line {own[-1][1]})" if own else said
