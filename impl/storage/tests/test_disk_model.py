"""The simulated disks take the same options as the real one, and give the same results and errors."""

import errno
from contextlib import closing
from inspect import signature
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from telegraft.harness.simulation.call_sites import CallSites
from telegraft.harness.simulation.disk import SimulatedDisk, SimulatedFile, SimulatedLock
from telegraft.harness.simulation.failing_disk import FailingDisk, FailingFile
from telegraft.impl.storage.disk import AlreadyLocked, Disk, DiskFile, DiskLock, RealDisk, RealFile, RealLock, find_file
from telegraft.impl.tests.budget import examples

NAMES = ("a", "b", "folder/c")
FILE_OPERATIONS = ("create", "write", "allocate", "truncate")
OPERATIONS = ("make", *FILE_OPERATIONS, "read", "read ahead", "list", "sync", "lock", "rename", "remove", "remove tree")


def methods_of(kind):
    return [name for name, value in vars(kind).items() if callable(value) and not name.startswith("_")]


def parameters_of(kind, method):
    return [(each.name, each.kind, each.default) for each in signature(getattr(kind, method)).parameters.values()]


@pytest.mark.parametrize(
    ("interface", "real", "simulated"),
    [
        (Disk, RealDisk, [SimulatedDisk, FailingDisk]),
        (DiskFile, RealFile, [SimulatedFile, FailingFile]),
        (DiskLock, RealLock, [SimulatedLock]),
    ],
)
def test_simulated_calls_take_exactly_the_parameters_of_the_real_ones(interface, real, simulated):
    """So an unknown option raises ``TypeError``."""
    assert sorted(methods_of(real)) == sorted(methods_of(interface))
    for method in methods_of(interface):
        for kind in (real, *simulated):
            assert parameters_of(kind, method) == parameters_of(interface, method), (kind, method)


def test_every_option_is_among_the_compared_operations():
    methods = [getattr(kind, name) for kind in (Disk, DiskFile, DiskLock) for name in methods_of(kind)]
    parameters = [parameter for method in methods for parameter in signature(method).parameters.values()]
    options = {each.name for each in parameters if each.default is not each.empty or each.kind is each.KEYWORD_ONLY}
    assert options <= set(OPERATIONS)


def change_file(disk, root, operation, name, offset, data):
    with closing(disk.open_file(root / name, create=operation == "create")) as file:
        if operation == "allocate":
            file.truncate(0)  # only an empty file may be allocated
            file.allocate(len(data))
            file.write_ahead(0, len(data))
        elif operation == "truncate":
            file.truncate(offset)
        else:
            file.write(offset, data)
        file.write_back()
        file.sync()
        return [find_file(disk, root / other) == file.file_id for other in NAMES]


def operate(disk, root, operation, name, offset, data):
    path = root / name
    match operation:
        case "make":
            disk.make_directory(root / "folder")
        case "read":
            return disk.read_at(path, offset + 1, len(data)), disk.file_size(path)
        case "read ahead":
            disk.read_ahead(path)
        case "list":
            return disk.list_directory(path)
        case "sync":
            disk.sync_directory(root / name.partition("/")[0])
        case "lock":
            lock = disk.lock(root / "lock")
            with pytest.raises(AlreadyLocked) as raised:
                disk.lock(root / "lock")
            lock.release()
            return raised.value.path.name
        case "rename":
            if path.parent == root or find_file(disk, root / "b") is None:  # a move needs a free name
                disk.rename(path, root / "b")
        case "remove":
            disk.remove(path)
        case "remove tree":
            disk.remove_tree(root / name.partition("/")[0])
        case _:
            return change_file(disk, root, operation, name, offset, data)
    return None


def outcome(function, *arguments):
    try:
        return function(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]


def observed(disk, root, step):
    result = outcome(operate, disk, root, *step)
    contents = [outcome(disk.read_file, root / name) for name in NAMES]
    return result, contents, disk.list_directory(root), find_file(disk, root / "folder") is None


steps = st.tuples(st.sampled_from(OPERATIONS), st.sampled_from(NAMES), st.integers(0, 40), st.binary(min_size=1))


@pytest.mark.long
@settings(max_examples=examples(25))
@given(st.lists(steps, min_size=5, max_size=20))
@example([(operation, "a", 0, b"missing") for operation in reversed(OPERATIONS)])
@example([(operation, name, offset, b"content") for operation in OPERATIONS for name in NAMES for offset in (20, 3)])
@example([("create", "a", 0, b"content"), ("read", "a", 1, b"ab"), ("read", "a", 5, b"ab"), ("truncate", "a", 9, b"")])
@example([("create", "a", 0, b"content"), ("remove tree", "a", 0, b"")])
def test_simulated_disk_matches_the_real_one_after_any_calls(steps):
    real = RealDisk()
    simulated = FailingDisk(SimulatedDisk(), CallSites(), Random(0))
    with TemporaryDirectory() as folder:
        for step in steps:
            assert observed(simulated, Path("/"), step) == observed(real, Path(folder), step)
