"""The identity file of a data directory."""

from __future__ import annotations

import errno
import os
import secrets
from pathlib import Path
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.simulation.disk import SimulatedDisk
from impl.storage.errors import FormatTooNew, FormatTooOld, LogDamaged, StorageFailed, WrongIdentity
from impl.storage.identity import (
    MAX_CLUSTER_NAME_BYTES,
    Identity,
    IdentityFile,
    check_identity,
    decode_identity,
    encode_identity,
    ensure_directory_id,
    new_incarnation,
    read_identity_file,
)
from impl.storage.initialization import format_directory

FILE = Path("/d/identity")

DIRECTORY_ID = "0123456789abcdef0123456789abcdef"

OF_FORMAT_2 = b'{"format":2,"cluster":"town","node_id":1,"group":0,"incarnation":1}\ncrc32c 54ffbc9b\n'


def test_an_identity_file_matches_its_golden_bytes() -> None:
    assert encode_identity(Identity("town", 1), DIRECTORY_ID) == (
        b'{"format":3,"cluster":"town","node_id":1,"group":0,"incarnation":1,'
        b'"directory_id":"0123456789abcdef0123456789abcdef"}\ncrc32c a3b2e0e9\n'
    )
    assert encode_identity(Identity("town", 1), "", version=2) == OF_FORMAT_2


names = st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=60)


@pytest.mark.long
@settings(derandomize=True)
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


def test_a_newer_format_is_refused() -> None:
    newer = encode_identity(Identity("town", 1), DIRECTORY_ID, version=4)
    with pytest.raises(FormatTooNew, match="/d/identity is in format 4, this release reads formats up to 3") as refused:
        decode_identity(FILE, newer)
    assert (refused.value.file, refused.value.found, refused.value.supported) == (FILE, 4, 3)


def test_an_older_format_is_refused() -> None:
    with pytest.raises(FormatTooOld, match=r"/d/identity is in format 1.*telegraft init --join"):
        decode_identity(FILE, encode_identity(Identity("town", 1), "", version=1))


@pytest.mark.long
def test_a_directory_of_the_format_before_is_given_its_id_once() -> None:
    disk = SimulatedDisk()
    format_directory(disk, Path("/d"), Identity("town", 1), None)
    disk.remove(FILE)
    disk.open_file(FILE, create=True).write(0, OF_FORMAT_2)
    assert read_identity_file(disk, Path("/d")) == IdentityFile(Identity("town", 1), "", 2)
    drawn = ensure_directory_id(disk, Path("/d"))
    assert len(drawn) == 32
    for seed in range(20):
        after = disk.crash(Random(seed))
        assert read_identity_file(after, Path("/d")) == IdentityFile(Identity("town", 1), drawn)
        assert ensure_directory_id(after, Path("/d")) == drawn
    assert disk.list_directory(Path("/d")) == ["identity", "identity.copy", "lock", "log-00000000000000000001.segment"]


def test_an_identity_of_this_format_has_a_directory_id() -> None:
    with pytest.raises(LogDamaged, match="the directory id is missing"):
        decode_identity(FILE, encode_identity(Identity("town", 1), ""))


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
    ("cluster", "node_id", "group", "incarnation"),
    [
        ("", 1, 0, 1),
        ("x" * (MAX_CLUSTER_NAME_BYTES + 1), 1, 0, 1),
        ("x", 0, 0, 1),
        ("x", 1, -1, 1),
        ("x", 1, 0, 0),
        ("x", 1, 0, 2**63),
    ],
)
def test_an_invalid_identity_is_refused(cluster: str, node_id: int, group: int, incarnation: int) -> None:
    with pytest.raises(ValueError, match=r"cluster name|node id|group|incarnation"):
        Identity(cluster, node_id, group, incarnation)


def test_the_directory_and_its_identity_are_durable_before_anything_else() -> None:
    disk = SimulatedDisk()
    format_directory(disk, Path("/var/lib/town/node-1"), Identity("town", 1), None, segment_bytes=400)
    for seed in range(50):
        after = disk.crash(Random(seed))
        assert "identity" in after.list_directory(Path("/var/lib/town/node-1"))


def test_a_draft_left_by_a_crash_is_replaced() -> None:
    disk = SimulatedDisk()
    disk.make_directory(Path("/d"))
    disk.open_file(Path("/d/identity.draft"), create=True).write(0, b"half of")
    disk.kill()
    format_directory(disk, Path("/d"), Identity("town", 1), None)
    assert disk.list_directory(Path("/d")) == ["identity", "lock", "log-00000000000000000001.segment"]


def test_the_directory_of_another_node_is_refused():
    disk, directory, identity = SimulatedDisk(), Path("/d"), Identity("town", 1)
    format_directory(disk, directory, identity, None)
    check_identity(disk, directory, identity)
    for other in (Identity("town", 2), Identity("city", 1)):
        with pytest.raises(WrongIdentity, match="town"):
            check_identity(disk, directory, other)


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
