"""Recognizes and undoes the compression of an image's archive or layer."""

import gzip
import re
import tarfile
import zlib
from typing import IO, cast
lazy from compression import zstd

from telegraft.impl.runtime.extras import import_problem

GZIP = b"\x1f\x8b"
ZSTD = re.compile(rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18")  # a frame with data, or one to be skipped
OTHERS = {b"\xfd7zXZ": "xz", b"BZh91AY": "bzip2"}
MAGIC_BYTES = 8

ZSTD_MODULE = "compression.zstd"
"""A Python that was built without libzstd cannot import it."""


class UnsupportedCompression(Exception):
    """The message is for the user."""


def decompressed(file: IO[bytes]) -> IO[bytes]:
    """Return a file's uncompressed content from its start, which for a plain file is ``file`` itself."""
    file.seek(0)
    start = file.read(MAGIC_BYTES)
    file.seek(0)

    if start.startswith(GZIP):
        return cast("IO[bytes]", gzip.GzipFile(fileobj=file, mode="rb"))
    if ZSTD.match(start):
        if missing := import_problem(ZSTD_MODULE):
            raise UnsupportedCompression(f"it is compressed with zstd, but {missing}")
        return cast("IO[bytes]", zstd.ZstdFile(file))
    for magic, name in OTHERS.items():
        if start.startswith(magic):
            raise UnsupportedCompression(f"{name} compression is not supported; save it uncompressed or with gzip")
    return file


def damage_errors() -> tuple[type[Exception], ...]:
    """Return the errors that reading a damaged tar file raises, compressed or not."""
    of_zstd = () if import_problem(ZSTD_MODULE) else (zstd.ZstdError,)
    return (tarfile.TarError, EOFError, zlib.error, gzip.BadGzipFile, *of_zstd)
