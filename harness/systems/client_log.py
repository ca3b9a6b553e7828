"""Sends what an adapter and its client library log through ``logging`` to a file, instead of the terminal."""

import logging
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from telegraft.harness.cluster.reaper import append_to_log


class _BoundedLog(logging.Handler):
    """Shares the file, and its bound, with the client programs."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self._path = path.absolute()

    def emit(self, record: logging.LogRecord) -> None:
        try:
            line = f"{self.format(record)}\n".encode(errors="backslashreplace")
        except Exception:
            self.handleError(record)
            return
        with suppress(OSError), self._path.open("ab", buffering=0) as log:  # a full disk only loses the line
            append_to_log(log.fileno(), str(self._path), line)


@contextmanager
def logging_to(path: Path) -> Iterator[None]:
    """Log to ``path`` in the ``with`` block. The first message creates the file. Levels and other files are kept."""
    file = _BoundedLog(path)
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
