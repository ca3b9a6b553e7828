"""Finds and unpacks the data in ``released/``, and compares it with what the code gives today."""

import json
import tarfile
from functools import cache, partial
from pathlib import Path

FOLDER = Path(__file__).with_name("released")
RELEASED = sorted(FOLDER.glob("format_*"))

NOT_PARAMETERS = ("format", "telegraft", "python", "system", "started")
"""The keys of params.json that say where and when a run took place."""

UNUSED_WITH_SYSTEM = ("chats", "sessions", "secured", "bug")

EMPTY_BLOCK = bytes(64 * 1024)


def format_of(folder: Path) -> int:
    return int(folder.name.split("_")[1])


@cache
def _members(archive: Path) -> list[tuple[tarfile.TarInfo, dict[int, bytes]]]:
    """Return each member with its nonempty blocks. Most of the data is the zeros of preallocated log segments."""
    members = []
    with tarfile.open(archive) as opened:
        for member in opened:
            file = opened.extractfile(member)
            blocks = iter(partial(file.read, len(EMPTY_BLOCK)), b"") if file else ()
            members.append((member, {number: block for number, block in enumerate(blocks) if block != EMPTY_BLOCK}))
    return members


def unpack(archive: Path, folder: Path) -> None:
    for member, blocks in _members(archive):
        path = folder / member.name
        if member.isdir():
            path.mkdir(parents=True, exist_ok=True)
            continue
        with path.open("wb") as file:
            file.truncate(member.size)
            for number, block in blocks.items():
                file.seek(number * len(EMPTY_BLOCK))
                file.write(block)
        path.chmod(member.mode)


def includes(found, wanted) -> bool:
    """Whether two JSON values are equal, except for fields that only ``found`` has."""
    if isinstance(found, dict) and isinstance(wanted, dict):
        return all(key in found and includes(found[key], value) for key, value in wanted.items())
    if isinstance(found, list) and isinstance(wanted, list):
        return len(found) == len(wanted) and all(map(includes, found, wanted))
    return found == wanted


def recorded_parameters(run: Path) -> dict:
    """Return those keys of a run's params.json that had an effect on the run."""
    stored = json.loads((run / "params.json").read_text(encoding="utf-8"))
    left_out = (*NOT_PARAMETERS, *UNUSED_WITH_SYSTEM) if "adapter" in stored else NOT_PARAMETERS
    return {key: value for key, value in stored.items() if key not in left_out}
