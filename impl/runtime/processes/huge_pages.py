"""Moves the memory that a node has filled at startup into huge pages.

Each message wakes a node for a short run through hundreds of functions, whose bytecode and objects are scattered over
thousands of pages. Translating their addresses is slow, above all in a virtual machine.

Only memory that is resident already is moved, and only once, so RSS hardly grows. This needs Linux 6.1, and does
nothing if the operator has disabled transparent huge pages.
"""

import ctypes
import re
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

SETTINGS = Path("/sys/kernel/mm/transparent_hugepage")
MAPPINGS = Path("/proc/self/smaps")

HUGE_PAGE_BYTES = 2 * 1024 * 1024

MIN_RESIDENT_SHARE = 0.9
"""A mapping with less than this share in memory, such as a thread's stack, is left alone."""

DELAY_S = 2.0
"""The time for which a started node has more urgent work: finding its leader and catching up."""

_MADV_COLLAPSE = 25

_ANONYMOUS_MAPPING = re.compile(
    rb"^(\w+)-(\w+) rw-p \w+ 00:00 0 *(?:\[heap\]|\[anon:.*\])?\n(?:.*\n)*?Rss: +(\d+) kB", re.MULTILINE
)


def resident_blocks(mappings: bytes) -> Iterator[int]:
    """Yield the addresses of the aligned blocks that are worth a huge page, given the content of ``MAPPINGS``."""
    for mapping in _ANONYMOUS_MAPPING.finditer(mappings):
        start = int(mapping[1], 16)
        end = int(mapping[2], 16)
        resident_bytes = int(mapping[3]) * 1024
        if resident_bytes >= MIN_RESIDENT_SHARE * (end - start):
            aligned = start + -start % HUGE_PAGE_BYTES
            yield from range(aligned, end - HUGE_PAGE_BYTES + 1, HUGE_PAGE_BYTES)


def use_huge_pages_soon() -> None:
    """Call ``use_huge_pages`` after ``DELAY_S``, on a thread that does not delay the exit of the process."""
    timer = threading.Timer(DELAY_S, use_huge_pages)
    timer.daemon = True
    with suppress(RuntimeError):  # no thread can be started
        timer.start()


def use_huge_pages() -> None:
    """Ask the kernel to move this process's heap into huge pages. Blocks for tens of milliseconds, and never fails."""
    try:
        if "[never]" in (SETTINGS / "enabled").read_text():
            return
        mappings = MAPPINGS.read_bytes()
    except OSError:
        return

    libc = ctypes.CDLL(None)
    for address in resident_blocks(mappings):
        # The content stays the same, so it does no harm if the block has been freed or reused meanwhile.
        libc.madvise(ctypes.c_void_p(address), ctypes.c_size_t(HUGE_PAGE_BYTES), _MADV_COLLAPSE)
