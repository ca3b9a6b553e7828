"""Copies a Galera node's data directory to a joining node. MariaDB runs it there, on both nodes, and reads its output.

MariaDB's rsync script cannot work behind a proxy: it listens either at the advertised address or on all interfaces.
The donor sends its files, unless the joiner can catch up incrementally, and then a line with its position.
"""

import argparse
import os
import shutil
import socket
import sys
import time
from contextlib import suppress
from io import BufferedIOBase
from pathlib import Path

FLUSHED = Path("tables_flushed")
"""MariaDB writes its position to this file once it has stopped changing the others."""

PARTIAL = Path("partial_copy")
"""Exists while the data directory is incomplete."""

ENGINE_FILES = ("ibdata", "ib_logfile", "undo", "aria_log")

TIMEOUT_S = 20
POLL_S = 0.02


def main() -> None:
    parser = argparse.ArgumentParser(allow_abbrev=False)
    for name in ("--bind", "--role", "--address", "--gtid", "--gtid-domain-id"):
        parser.add_argument(name)
    parser.add_argument("--bypass", action="store_true")
    options, _ = parser.parse_known_args()
    host, port = options.address.split(":")
    socket.setdefaulttimeout(TIMEOUT_S)

    if options.role == "joiner":
        with socket.create_server((options.bind, int(port))) as listener:
            print(f"ready {options.address}", flush=True)
            with listener.accept()[0] as connection, connection.makefile("rb") as incoming:
                print(receive(incoming))
        return

    with socket.create_connection((host, int(port))) as connection, connection.makefile("wb") as outgoing:
        position = f"{options.gtid} {options.gtid_domain_id}"
        if not options.bypass:
            position = flush_tables()
            send_files(outgoing)
        outgoing.write(f"{position}\n".encode())
        outgoing.flush()
        print("continue", flush=True)

        # The joiner closes first. A proxy drops a connection that is closed before it has looked up the sender.
        with suppress(OSError):  # the transfer is complete
            connection.recv(1)
    print(f"done {position}")


def data_paths() -> list[Path]:
    """Return the databases and the storage engines' files."""
    return [path for path in Path().iterdir() if path.is_dir() or path.name.startswith(ENGINE_FILES)]


def flush_tables() -> str:
    """Make the server stop writing, and return its position."""
    FLUSHED.unlink(missing_ok=True)
    print("flush tables", flush=True)
    deadline_s = time.monotonic() + TIMEOUT_S
    while not FLUSHED.exists():
        if time.monotonic() > deadline_s:
            raise TimeoutError("the server did not flush its tables")
        time.sleep(POLL_S)
    return FLUSHED.read_text().strip()


def send_files(stream: BufferedIOBase) -> None:
    for top in data_paths():
        for path in top.iterdir() if top.is_dir() else [top]:
            content = path.read_bytes()
            stream.write(f"file {len(content)} {path}\n".encode())
            stream.write(content)


def receive(stream: BufferedIOBase) -> str:
    """Install what the donor sends, and return its position."""
    is_full = False
    while (line := read_line(stream)).startswith("file "):
        _, size, name = line.split(" ", 2)
        path = Path(name)
        if path.is_absolute() or ".." in path.parts:
            raise ConnectionError(f"{name} is outside the data directory")
        if not is_full:
            is_full = True
            PARTIAL.touch()
            sync(Path())
            remove_data()
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(stream.read(int(size)))
        sync(path)

    if is_full:
        for path in [*data_paths(), Path()]:
            sync(path)
        PARTIAL.unlink()
        sync(Path())
    return line


def read_line(stream: BufferedIOBase) -> str:
    line = stream.readline()
    if not line.endswith(b"\n"):
        raise ConnectionError("the donor closed the connection")
    return line.decode().strip()


def remove_data() -> None:
    for path in data_paths():
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()


def sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


if __name__ == "__main__":
    try:
        main()
    except (ConnectionError, TimeoutError) as error:
        sys.exit(f"state transfer interrupted: {error}")
