"""Sends what an adapter and its client library log through ``logging`` to a file, instead of the terminal."""

from __future__ import annotations

import logging
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from logging.handlers import RotatingFileHandler
from pathlib import Path

MAX_BYTES = 16 * 2**20
"""A larger log is renamed, and replaces the one that was renamed before."""


@contextmanager
def logging_to(path: Path) -> Iterator[None]:
    """Log to ``path`` in the ``with`` block. The first message creates the file. Levels and other files are kept."""
    file = RotatingFileHandler(
        path, maxBytes=MAX_BYTES, backupCount=1, encoding="utf-8", errors="backslashreplace", delay=True
    )
    formatter = logging.Formatter("%(asctime)s.%(msecs)03dZ %(levelname)s %(name)s: %(message)s", "%Y-%m-%dT%H:%M:%S")
    formatter.converter = time.gmtime
    file.setFormatter(formatter)

    with closing(file), ExitStack() as undo:
        for logger in [logging.root, *logging.root.manager.loggerDict.values()]:
            if not isinstance(logger, logging.Logger):
                continue
            for handler in list(filter(_prints, logger.handlers)):
                logger.removeHandler(handler)
                undo.callback(logger.addHandler, handler)
            if logger is logging.root or not logger.propagate:
                logger.addHandler(file)
                undo.callback(logger.removeHandler, file)
        yield


def _prints(handler: logging.Handler) -> bool:
    terminal = (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__)
    return isinstance(handler, logging.StreamHandler) and handler.stream in terminal
