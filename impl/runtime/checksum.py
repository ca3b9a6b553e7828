"""CRC-32C, the checksum of every file and message here. No other module imports the library.

``google-crc32c`` computes it with the processor's own instruction, if it is installed with its compiled part. Without
that part, it does so in Python, about 1,000 times slower, and all else works the same. Commands for which this matters
report it once, with the message of ``slowness``.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable

with warnings.catch_warnings():
    warnings.simplefilter("ignore", RuntimeWarning)  # about the library: ``slowness`` says more
    import google_crc32c

crc32c: Callable[[bytes], int] = google_crc32c.value
"""The checksum of bytes."""

extend_crc32c: Callable[[int, bytes], int] = google_crc32c.extend
"""The checksum of bytes that continue others, from the checksum of the others."""

HOW_TO_BE_FAST = (
    "install google-crc32c with its compiled part: use a Python for which it has a wheel, or build it with a C "
    "compiler and libcrc32c"
)


def slowness() -> str:
    """A message if checksums are slow on this system; empty if they are not."""
    if google_crc32c.implementation == "c":
        return ""
    return "checksums are computed in Python, about 1,000 times slower than they should be"
