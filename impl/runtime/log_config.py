"""Configures the format and destination of structlog's output."""

import atexit
import logging
import sys
import traceback
from typing import TextIO, cast

import structlog

from telegraft.impl.runtime.output import ERROR, Stream
from telegraft.impl.runtime.output_queue import OutputQueue


def queue_default_log() -> None:
    """If the program has not configured structlog, keep its default log on standard output from blocking a node."""
    if structlog.is_configured() or sys.stdout is not sys.__stdout__:
        return
    stream = Stream("stdout")
    queue = OutputQueue(stream)
    stream.enqueue = queue.put
    atexit.register(queue.drain)
    structlog.configure(logger_factory=structlog.WriteLoggerFactory(cast("TextIO", stream)))


def load_traceback_modules() -> None:
    """Format a traceback, so that the first logged error imports no module on the event loop."""
    try:
        vars(sys.misspelled)  # type: ignore[attr-defined]  # suggestions for a name take a module of their own
    except AttributeError:
        traceback.format_exc()


def configure_logging() -> None:
    """Log to standard error: readable lines on a terminal, otherwise JSON lines. Lines that cannot be written are
    dropped."""
    on_terminal = sys.stderr is not None and sys.stderr.isatty()
    rendered: list[structlog.typing.Processor] = (
        # The default traceback shows local variables, which hold tokens and passwords.
        [structlog.dev.ConsoleRenderer(exception_formatter=structlog.dev.plain_traceback)]
        if on_terminal
        else [structlog.processors.format_exc_info, structlog.processors.JSONRenderer()]
    )
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            *rendered,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(logging.INFO),
        logger_factory=structlog.WriteLoggerFactory(cast("TextIO", ERROR)),
    )
