"""The identity file of a data directory."""

import errno
import os
import secrets
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.storage.errors import LogDamaged, StorageFailed
from telegraft.impl.storage.identity import (
    Identity,
    IdentityFile,
    decode_identity,
    encode_identity,
    ensure_directory_id,
    new_incarnation,
)
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.tests.budget import examples

FILE = Path("/d/identity")

DIRECTORY_ID = "0123456789abcdef0123456789abcdef"

OF_FORMAT_2 = b'{"format":2,"cluster":"town","node_id":1,"group":0,"incarnation":1}\ncrc32c 54ffbc9b\n'


def test_an_identity_file_matches_its_golden_bytes() -> None:
    assert encode_identity(Identity("town", 1), DIRECTORY_ID) == (
        b'{"format":3,"cluster":"town","node_id":1,"group":0,"incarnation":1,'
        b'"directory_id":"0123456789abcdef0123456789abcdef"}\ncrc32c a3b2e0e9\n'
    )
    assert encode_identity(Identity("town", 1), "", version=2) == OF_FORMAT_2
    assert decode_identity(FILE, OF_FORMAT_2) == IdentityFile(Identity("town", 1), "", 2)


names = st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=60)


@pytest.mark.long
@settings(max_examples=examples(100))
@given(st.builds(Identity, names, st.integers(1, 2**63), st.integers(0, 2**31), st.integers(1, 2**63 - 1)))
def test_an_identity_round_trips(identity: Identity) -> None:
    assert decode_identity(FILE, encode_identity(identity, DIRECTORY_ID)) == IdentityFile(identity, DIRECTORY_ID)


def test_any_flipped_bit_is_refused() -> None:
    content = encode_identity(Identity("town", 1), DIRECTORY_ID)
    for offset in range(len(content)):
        for bit in range(8):
            flipped = bytearray(content)
            flipped[offset] ^= 1 << bit
            with pytest.raises(LogDamaged, match="/d/identity is damaged"):
                decode_identity(FILE, bytes(flipped))


@pytest.mark.long
def test_each_directory_that_is_formatted_has_an_id_of_its_own() -> None:
    disk, ids = SimulatedDisk(), set()
    for number in range(3):
        format_directory(disk, Path(f"/d{number}"), Identity("town", 1), None)
        ids.add(ensure_directory_id(disk, Path(f"/d{number}")))
    assert len(ids) == 3


def test_incarnations_are_drawn_anew_and_are_not_those_of_initial_members() -> None:
    drawn = {new_incarnation() for _ in range(1000)}
    assert len(drawn) == 1000
    assert all(1 < incarnation < 2**63 for incarnation in drawn)


@pytest.mark.parametrize(("drawn", "incarnation"), [(min, 2), (max, 2**63 - 1)])
def test_drawn_incarnations_stay_within_their_range(monkeypatch, drawn, incarnation):
    monkeypatch.setattr(secrets, "randbelow", lambda end: drawn(0, end - 1))
    assert Identity("town", 1, incarnation=new_incarnation()).incarnation == incarnation


@pytest.mark.parametrize(
    ("number", "above", "matters"),
    [
        (errno.EACCES, "/var", False),
        (errno.EROFS, "/var/lib", False),
        (errno.EACCES, "/var/lib/town", True),
        (errno.EIO, "/var", True),
    ],
)
def test_folders_of_the_system_need_not_be_synced(number: int, above: str, matters: bool) -> None:
    """Formatting did not make a folder to which it may not write. But the parent of the directory has to be synced."""
    disk = SimulatedDisk()

    def refuse(_number: int, operation: str, path: Path) -> None:
        if (operation, path) == ("sync_directory", Path(above)):
            raise OSError(number, os.strerror(number))

    disk.observe = refuse
    if matters:
        with pytest.raises(StorageFailed, match=f"sync of {above} failed"):
            format_directory(disk, Path("/var/lib/town/node-1"), Identity("town", 1), None, segment_bytes=400)
    else:
        format_directory(disk, Path("/var/lib/town/node-1"), Identity("town", 1), None, segment_bytes=400)
