"""Names a log entry for an operator, who needs its time to know which writes a copy holds or has lost."""

from contextlib import suppress
from datetime import UTC, datetime


def describe_entry(index: int, time_ms: int | None) -> str:
    """Name an entry, with the cluster's Unix time at the last write up to it."""
    if not index:
        return "entry 0 (before the first write)"
    return f"entry {index} ({describe_time(time_ms) or 'time unknown'})"


def describe_time(time_ms: int | None) -> str:
    """Format a Unix time, rounded down to the second. Return "" if it is unknown or invalid."""
    if time_ms is not None:
        with suppress(ValueError, OverflowError, OSError):  # a damaged database can hold any number
            return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
    return ""
