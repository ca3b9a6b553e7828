"""Shifts the wall clock of Go programs, which read it from the kernel's vDSO without the C library (see ``vdso(7)``).

Before a program's first instruction, its tracer points the clock symbols of the vDSO at wrappers that add an offset.
The write gives the process a private copy, so nothing else is affected. The offset and the wrappers replace the section
headers, which no running program needs. Only x86-64 has wrappers.

Other programs are left to the preloaded library, because it also translates their absolute deadlines.
"""

import fcntl
import mmap
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

GO_MARK = b"\xff Go buildinf:"
"""Begins the build information in every Go program since 1.13."""

SECONDS = struct.Struct("=q")

PATCH_MARK = b"stepped"
"""Fills the padding of the ELF header in a patched vDSO. ``stepped_clock.c`` looks for it too."""

# Positions in the ELF header
PATCH_MARK_AT = 9
SECTION_COUNT_AT = 60

HEADER = struct.Struct("=4xB13xH20xQ12xH2x")  # class, machine, position and number of the section headers
SECTION = struct.Struct("=4xI16xQQI20x")  # type, position, size, linked section
SYMBOL = struct.Struct("=I4sQQ")  # position of the name, attributes, value, size

X86_64 = (2, 62)  # ELFCLASS64 and EM_X86_64
SHT_DYNSYM = 11

FUNCTIONS = (b"__vdso_clock_gettime", b"__vdso_gettimeofday", b"__vdso_time")
WALL_CLOCKS = (0, 5, 11)  # CLOCK_REALTIME, CLOCK_REALTIME_COARSE and CLOCK_TAI

MAX_SCANNED_FILES = 4096

_scanned: dict[tuple[int, int, int], bool] = {}


def has_go_code(path: Path) -> bool:
    """Return whether a program or a library contains Go's runtime. Raises ``OSError``."""
    with path.open("rb") as file:
        status = os.fstat(file.fileno())
        version = (status.st_dev, status.st_ino, status.st_ctime_ns)
        if version in _scanned or not status.st_size:
            return _scanned.get(version, False)
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            is_go = content.find(GO_MARK) >= 0
    if len(_scanned) < MAX_SCANNED_FILES:
        _scanned[version] = is_go
    return is_go


def patch(process: int, clock_file: Path) -> None:
    """Make a process that has stopped after an exec add the offset in ``clock_file``. Raises ``OSError``."""
    with clock_file.open("rb") as clock, _open_vdso(process) as (memory, address, image):
        fcntl.flock(clock, fcntl.LOCK_SH)  # a step between the read and the write would miss this process
        os.pwrite(memory, _patched(image, clock.read(SECONDS.size)), address)


def is_patched(process: int) -> bool:
    """Raises ``OSError``."""
    with _open_vdso(process) as (_, _, image):
        return image.startswith(PATCH_MARK, PATCH_MARK_AT)


def set_offset(process: int, ahead_s: int) -> None:
    """Change the offset of a process, if it has been patched. Raises ``OSError``."""
    with _open_vdso(process) as (memory, address, image):
        if image.startswith(PATCH_MARK, PATCH_MARK_AT):
            _, _, offset_at, _ = HEADER.unpack_from(image)
            os.pwrite(memory, SECONDS.pack(ahead_s), address + offset_at)


@contextmanager
def _open_vdso(process: int) -> Iterator[tuple[int, int, bytes]]:
    """Yield a descriptor of the process's memory, and the address and content of its vDSO, which may be empty."""
    # Opened first: should the process execute another program now, the descriptor does not reach that one.
    with open(f"/proc/{process}/mem", "r+b", buffering=0) as memory:
        lines = Path(f"/proc/{process}/maps").read_bytes().splitlines()
        span = next((line.split()[0] for line in lines if line.split()[5:] == [b"[vdso]"]), b"0-0")
        start, end = (int(address, 16) for address in span.split(b"-"))
        yield memory.fileno(), start, os.pread(memory.fileno(), end - start, start)


def _patched(image: bytes, offset: bytes) -> bytearray:
    if not image:
        raise OSError("it has no vDSO")
    elf_class, machine, table_at, count = HEADER.unpack_from(image)
    if (elf_class, machine) != X86_64:
        raise OSError("it is not an x86-64 program")
    table = image[table_at : table_at + count * SECTION.size]
    symbols = dict(_symbols(image, table))
    if not symbols.keys() >= set(FUNCTIONS):
        raise OSError("its vDSO lacks a clock function")

    patched = bytearray(image)
    added = offset
    for function in FUNCTIONS:
        name_at, attributes, original_at, _ = SYMBOL.unpack_from(image, symbols[function])
        wrapper_at = table_at + len(added)
        wrapper = _wrapper(function, original_at - wrapper_at, table_at - wrapper_at)
        SYMBOL.pack_into(patched, symbols[function], name_at, attributes, wrapper_at, len(wrapper))
        added += wrapper
    if len(added) > len(table):
        raise OSError("its vDSO has no room for the wrappers")

    patched[table_at : table_at + len(added)] = added
    struct.pack_into("=HH", patched, SECTION_COUNT_AT, 0, 0)
    patched[PATCH_MARK_AT : PATCH_MARK_AT + len(PATCH_MARK)] = PATCH_MARK
    return patched


def _symbols(image: bytes, section_table: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the name and the position of each dynamic symbol."""
    sections = list(SECTION.iter_unpack(section_table))
    for kind, start, size, linked in sections:
        if kind != SHT_DYNSYM:
            continue
        _, names_at, _, _ = sections[linked]
        for position in range(start, start + size, SYMBOL.size):
            name_at, *_ = SYMBOL.unpack_from(image, position)
            yield image[names_at + name_at :].partition(b"\0")[0], position


def _wrapper(function: bytes, original_at: int, offset_at: int) -> bytes:
    """Assemble a function that calls the original and adds the offset. Positions are relative to its start."""
    code = bytearray()

    def emit(instruction: str, target_at: int | None = None) -> None:
        code.extend(bytes.fromhex(instruction))
        if target_at is not None:  # counted from the end of the instruction
            code.extend(struct.pack("=i", target_at - len(code) - 4))

    # rbx points to the seconds that need the offset, or is null.
    emit("53")  # push rbx
    if function == b"__vdso_clock_gettime":
        emit("31 db")  # xor ebx, ebx
        for clock in WALL_CLOCKS:
            emit(f"83 ff {clock:02x}")  # cmp edi, clock
            emit("48 0f 44 de")  # cmove rbx, rsi
    else:
        emit("48 89 fb")  # mov rbx, rdi

    emit("e8", original_at)  # call original
    emit("48 8b 0d", offset_at)  # mov rcx, [offset]
    emit("48 85 db")  # test rbx, rbx
    emit("74 03")  # jz over the next instruction
    emit("48 01 0b")  # add [rbx], rcx
    if function == b"__vdso_time":  # it also returns the seconds
        emit("48 01 c8")  # add rax, rcx

    emit("5b")  # pop rbx
    emit("c3")  # ret
    return bytes(code)
