"""Finds and unpacks the data in ``released/``."""

import tarfile
from pathlib import Path

FOLDER = Path(__file__).with_name("released")
RELEASED = sorted(FOLDER.glob("format_*"))


def format_of(folder: Path) -> int:
    return int(folder.name.split("_")[1])


def unpack(archive: Path, folder: Path) -> None:
    with tarfile.open(archive) as opened:
        opened.extractall(folder, filter="data")
