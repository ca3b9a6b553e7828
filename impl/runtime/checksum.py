"""Provides CRC-32C, the checksum of all files and messages. No other module imports the library.

``google-crc32c`` uses the CPU's instruction if its C extension is installed. Otherwise it falls back to Python, which
is about 1,000 times slower; commands for which this matters print the warning of ``slow_checksum_warning`` once.
"""

import warnings
from collections.abc import Callable

with warnings.catch_warnings():
    warnings.simplefilter("ignore", RuntimeWarning)  # ``slow_checksum_warning`` gives a better message
    import google_crc32c

crc32c: Callable[[bytes], int] = google_crc32c.value
"""Return the checksum of the bytes."""

extend_crc32c: Callable[[int, bytes], int] = google_crc32c.extend
"""Return the checksum after appending bytes to data with the given checksum."""

SLOW_CHECKSUM_ADVICE = "install google-crc32c with its C extension: use a Python for which it has a wheel"


def slow_checksum_warning() -> str:
    """Return a warning if checksums use the slow Python fallback, otherwise an empty string."""
    if google_crc32c.implementation == "c":
        return ""
    return "checksums are computed in Python, about 1,000 times slower than they should be"
