"""Configures the format and destination of structlog's output."""

from __future__ import annotations

import logging
import sys
from typing import TextIO, cast

import structlog

from impl.runtime.output import ERROR


def configure_logging() -> None:
    """Log to standard error: readable lines on a terminal, otherwise JSON lines. Lines that cannot be written are
    dropped."""
    on_terminal = sys.stderr is not None and sys.stderr.isatty()
    rendered: list[structlog.typing.Processor] = (
        [structlog.dev.ConsoleRenderer()]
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
