"""Reads the ``StopSignal`` of an image."""

import signal
from typing import NamedTuple

REAL_TIME = range(34, 65)
"""From SIGRTMIN to SIGRTMAX on Linux, whatever the host's C library reserves."""


class StopSignal(NamedTuple):
    """The signal that asks a node to shut down."""

    number: int = signal.SIGTERM
    name: str = "SIGTERM"
    problem: str = ""  # why it is not the one that the image names


def parse_stop_signal(value: object) -> StopSignal:
    """Accept a number, or a name with or without ``SIG``. Anything else gives SIGTERM, so that the image still runs."""
    if value is None or value == "":
        return StopSignal()

    numbers = {name: int(number) for name, number in signal.Signals.__members__.items()}
    numbers |= {f"SIGRTMIN+{offset}": number for offset, number in enumerate(REAL_TIME)}
    numbers |= {f"SIGRTMAX-{offset}": number for offset, number in enumerate(reversed(REAL_TIME))}
    text = str(value).strip().upper()
    for name, number in numbers.items():
        if text in (name, name.removeprefix("SIG"), str(number)):
            return StopSignal(number, name)

    expected = "expected a name such as SIGQUIT or SIGRTMIN+3, or a signal's number"
    return StopSignal(problem=f"an image has the invalid StopSignal {value!r:.40}, so it got SIGTERM; {expected}")
