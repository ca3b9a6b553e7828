"""Random programs under the tracer. Their images are compared with plain listings of the directory at that time."""

import math
import os
import shutil
import stat
import time
from bisect import bisect_left
from contextlib import contextmanager, suppress
from itertools import product
from random import Random
from typing import NamedTuple, get_args

import pytest

from telegraft.harness.cluster.tracer import crash_images, cuts
from telegraft.harness.cluster.tracer.durability import power_loss
from telegraft.harness.cluster.tracer.files import live_files
from telegraft.harness.cluster.tracer.files.file_tree import BLOCK_BYTES, PAGE_BYTES
from telegraft.harness.cluster.tracer.messages import (
    Begin,
    BeginWorkload,
    CrashState,
    End,
    EndWorkload,
    ListTakes,
    Restore,
    TakeDirectory,
)
from telegraft.harness.cluster.tracer.system_calls.sync_calls import IMAGE_RULES, RENAME_EXCHANGE
from telegraft.harness.cluster.tracer.tests.in_process_node import HERE, InProcessNode

pytestmark = pytest.mark.long

FOLDERS = ("", "left", "right", "left/deep")
NAMES = ("log", "index", "meta")
OFFSETS = (0, 0, 1, PAGE_BYTES - 1, PAGE_BYTES, 3 * PAGE_BYTES + 5, BLOCK_BYTES - 1, 2 * BLOCK_BYTES + 7)
ATTRIBUTE = "user.version"


@pytest.fixture(autouse=True)
def without_waits(monkeypatch):
    monkeypatch.setattr(power_loss, "_find_writer", lambda directory: "")  # the test keeps its files open
    monkeypatch.setattr(cuts, "BETWEEN_READS_S", 0)
    monkeypatch.setattr(live_files, "QUIET_NS", 0)  # which is safe with one writer, and makes most files quiet
    monkeypatch.setattr(crash_images, "EARLY_TAKES_S", math.inf)


class Inode(NamedTuple):
    mode: int
    attributes: dict
    content: bytes | dict  # a file's bytes, a link's target, or the inode of each name in a directory


def inodes_of(path):
    """Return everything at and below a path, by inode number."""
    status = path.lstat()
    found = {}
    if stat.S_ISDIR(status.st_mode):
        content = {child.name: child.lstat().st_ino for child in path.iterdir()}
        for name in content:
            found |= inodes_of(path / name)
    else:
        content = bytes(path.readlink()) if path.is_symlink() else path.read_bytes()
    names = os.listxattr(path, follow_symlinks=False)
    return found | {status.st_ino: Inode(status.st_mode, {name: os.getxattr(path, name) for name in names}, content)}


class Listed(NamedTuple):
    mode: int
    attributes: dict
    first_name: str  # of those that are linked to the same file
    data: bytes

    def __repr__(self):
        ending = self.data.replace(b"\0", b"")[-20:]
        return f"{self.mode:o} {self.attributes} {self.first_name} {len(self.data)} {ending}"


def listing(inodes, root):
    """Return what a program can see of a tree, apart from its times and inode numbers."""
    found = {}
    first_names = {}

    def visit(path, number):
        mode, attributes, content = inodes[number]
        is_folder = stat.S_ISDIR(mode)
        found[path] = Listed(mode, attributes, first_names.setdefault(number, path), b"" if is_folder else content)
        for name in sorted(content) if is_folder else ():
            visit(f"{path}/{name}", content[name])

    visit(".", root)
    return found


def listing_of(folder):
    return listing(inodes_of(folder), folder.stat().st_ino)


def without_data(listed):
    return {path: one._replace(data=b"") for path, one in listed.items()}


class Moment(NamedTuple):
    """The directory before a call, and what each state must hold of it."""

    until_ns: int
    call: tuple | None  # None before a change at which the tracer does not stop
    live: dict
    synced: dict
    at_last_sync: dict
    plain: dict  # the synced bytes of the files that have had nothing but writes since their last sync
    latest_write: tuple | None  # the path and the pages, if the last call has overwritten synced data of such a file


class Program:
    """Makes random calls. ``synced`` has each inode as of its last sync, which is all that fsync(2) promises."""

    def __init__(self, node, home, random):
        self.node = node
        self.home = home
        self.random = random
        self.root = home.stat().st_ino
        self.synced = inodes_of(home)
        self.at_last_sync = listing_of(home)
        self.reshaped = set()  # the inodes that ext4 may save without a sync
        self.latest_write = None
        self.moments = []

    def call(self, name, *arguments, paths=()):
        live = inodes_of(self.home)
        self.node.thread = self.random.choice(self.node.threads)
        result = self.node.call(name, *arguments)
        assert result >= 0, (name, os.strerror(-result))
        self.note_moment(live, (name, *(str(path.relative_to(self.home)) for path in paths)))
        return result

    def note_moment(self, live, call):
        listed = listing(live, self.root)
        numbers = listing({n: one._replace(attributes=n) for n, one in live.items()}, self.root)
        files = {path: one.attributes for path, one in numbers.items() if stat.S_ISREG(one.mode)}
        plain = {path: self.synced[n].content for path, n in files.items() if n not in self.reshaped}
        synced = listing(self.synced, self.root)
        now_ns = time.monotonic_ns()
        self.moments.append(Moment(now_ns, call, listed, synced, self.at_last_sync, plain, self.latest_write))
        self.latest_write = None

    def note_creation(self, path):
        self.node.callback(os.close, os.open(path, os.O_PATH | os.O_NOFOLLOW))  # so that its number stays unique
        self.synced |= inodes_of(path)

    def note_sync(self, *numbers):
        live = inodes_of(self.home)
        self.synced |= {number: live[number] for number in numbers or live}
        self.reshaped -= set(numbers or live)
        self.at_last_sync = listing(live, self.root)

    def pick(self, is_fit):
        found = sorted(path for path in [self.home, *self.home.rglob("*")] if is_fit(path))
        return self.random.choice(found)

    def file(self):
        return self.pick(lambda path: path.is_file(follow_symlinks=False))

    def folder(self):
        return self.pick(lambda path: path.is_dir(follow_symlinks=False))

    def free_name(self, folder):
        return self.random.choice([folder / name for name in (*NAMES, "new") if not os.path.lexists(folder / name)])

    def step(self):
        steps = [self.overwrite] * 3 + [self.write, self.sync_one, self.change_metadata] * 2
        steps += [self.create, self.truncate, self.rename, self.move, self.link, self.remove, self.sync_all]
        with suppress(IndexError):  # no name is fit for it
            self.random.choice(steps)()

    def write(self, path=None, offset=None):
        path = path or self.file()
        offset = self.random.choice((*OFFSETS, path.stat().st_size)) if offset is None else offset
        self.call("pwrite64", self.node.open(path, os.O_WRONLY), self.random.randbytes(2), 2, offset, paths=[path])

    def overwrite(self):
        """Keep the size and the time of a file, and change two bytes, which are often its last."""
        path = self.pick(lambda path: path.is_file(follow_symlinks=False) and path.stat().st_size > 1)
        before = path.stat()
        offset = self.random.choice((before.st_size - 2, self.random.randrange(before.st_size - 1)))
        self.write(path, offset)
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
        if before.st_ino not in self.reshaped and offset + 2 <= len(self.synced[before.st_ino].content):
            pages = slice(offset - offset % PAGE_BYTES, offset + 2 + -(offset + 2) % PAGE_BYTES)
            self.latest_write = (f"./{path.relative_to(self.home)}", pages)

    def truncate(self):
        path = self.file()
        self.call("ftruncate", self.node.open(path, os.O_WRONLY), self.random.choice(OFFSETS), paths=[path])
        self.reshaped.add(path.stat().st_ino)

    def create(self):
        path = self.free_name(self.folder())
        match self.random.choice(("file", "file", "folder", "link")):
            case "file":
                os.close(self.call("openat", HERE, bytes(path), os.O_CREAT | os.O_WRONLY, 0o644, paths=[path]))
            case "folder":
                self.call("mkdirat", HERE, bytes(path), 0o755, paths=[path])
            case "link":
                self.call("symlinkat", self.random.choice((b"nowhere", b"nothing")), HERE, bytes(path), paths=[path])
        self.note_creation(path)

    def link(self):
        source = self.file()
        path = self.free_name(self.folder())
        self.call("linkat", HERE, bytes(source), HERE, bytes(path), 0, paths=[path])

    def remove(self):
        path = self.pick(lambda path: not path.is_dir())
        self.call("unlinkat", HERE, bytes(path), 0, paths=[path])

    def rename(self):
        """Give anything a free name in its folder, or let a file replace another or change places with it."""
        source = self.pick(lambda path: path != self.home)
        flags = 0
        if source.is_dir() or self.random.random() < 0.3:
            target = self.free_name(source.parent)
        else:
            others = [one for one in sorted(source.parent.iterdir()) if not one.is_dir()]
            target = self.random.choice([one for one in others if one.lstat().st_ino != source.lstat().st_ino])
            flags = self.random.choice((0, 0, RENAME_EXCHANGE))
        replacing = [path.lstat().st_ino for path in (source, target) if os.path.lexists(target)]
        self.call("renameat2", HERE, bytes(source), HERE, bytes(target), flags, paths=[source, target])
        self.reshaped.update(replacing)

    def move(self):
        """A move to another folder is atomic, so a sync of either folder saves both ends."""
        source = self.file()
        target = self.free_name(self.folder())
        self.sync_all()
        self.call("renameat2", HERE, bytes(source), HERE, bytes(target), 0, paths=[source, target])
        folder = self.random.choice((source.parent, target.parent))
        self.call("fsync", self.node.open(folder, os.O_RDONLY), paths=[folder])
        self.note_sync(source.parent.stat().st_ino, target.parent.stat().st_ino)

    def change_metadata(self):
        """The tracer does not stop for this, so a sync of the folder follows, which must not save it."""
        path = self.file()
        self.note_moment(inodes_of(self.home), call=None)
        if self.random.random() < 0.5:
            path.chmod(path.stat().st_mode ^ stat.S_IXUSR)
        else:
            with suppress(OSError):  # not every file system has attributes
                os.setxattr(path, ATTRIBUTE, self.random.randbytes(2))
        self.sync_one(path.parent)

    def sync_one(self, path=None):
        path = path or self.random.choice((self.file, self.folder))()
        self.call("fsync", self.node.open(path, os.O_RDONLY), paths=[path])
        self.note_sync(path.stat().st_ino)

    def sync_all(self):
        self.call("sync")
        self.note_sync()


@contextmanager
def started(folder, random, states):
    """Yield a node whose folders have files of equal names, sizes and, in part, contents."""
    home = folder.resolve() / "node"
    for name in FOLDERS:
        (home / name).mkdir(parents=True)
        for file in random.sample(NAMES, 2):
            (home / name / file).write_bytes(b"x" * 2 * PAGE_BYTES + random.choice((b"old", b"odd")))
    with InProcessNode(home, random.choice((1, 1, 5)), crash_states=states, keeps_startup_names=True) as node:
        for path in home.rglob("*"):
            node.callback(os.close, os.open(path, os.O_PATH))
        node.rules = IMAGE_RULES
        node.ask(Begin(frozenset()))
        node.ask(BeginWorkload())
        yield node, home


def finish(node, program):
    """Return the takes, each with the moment at which it was taken."""
    node.ask(EndWorkload())
    node.ask(End())
    takes = node.ask(ListTakes()).takes
    assert not takes.limit
    program.note_moment(inodes_of(program.home), ("the end",))
    moments = program.moments
    times_ns = [moment.until_ns for moment in moments]
    return [(take, moments[bisect_left(times_ns, take.at_ns) + take.place.is_return]) for take in takes.takes]


def disturb(home, random):
    """Change one thing in a directory, as a recovery might. Most changes keep every name and size."""
    files = sorted(path for path in home.rglob("*") if path.is_file(follow_symlinks=False))
    if not files:
        return
    path = random.choice(files)
    other = random.choice(files)
    data = path.read_bytes()
    match random.randrange(9):
        case 0 | 1 if data:
            with path.open("r+b") as file:
                at = random.choice((len(data) - 1, random.randrange(len(data))))
                os.pwrite(file.fileno(), bytes([data[at] ^ 1]), at)
        case 2:
            os.truncate(path, len(data) + random.choice((1, BLOCK_BYTES)))
        case 3:
            path.chmod(path.stat().st_mode ^ stat.S_IXUSR)
        case 4:
            with suppress(OSError):
                os.setxattr(path, ATTRIBUTE, random.randbytes(2))
        case 5:
            path.rename(other.parent / path.name)
        case 6 if other != path:
            path.unlink()
            path.hardlink_to(other)
        case 7:
            path.unlink()
            path.symlink_to(random.choice(("nowhere", "nothing")))
        case _:
            path.unlink()


def restored(node, home, image, random):
    if random.random() < 0.1:
        copy = home.parent / f"copy {random.random()}"
        node.ask(Restore(image, copy=copy))
        return listing_of(copy)
    if random.random() < 0.5:
        disturb(home, random)
    node.ask(Restore(image, is_fresh=random.random() < 0.1))
    return listing_of(home)


@pytest.mark.parametrize("seed", range(5))
def test_each_state_before_a_call_has_images_that_hold_what_the_crash_would_leave(seed, tmp_path):
    random = Random(seed)
    with started(tmp_path, random, get_args(CrashState)) as (node, home):
        program = Program(node, home, random)
        for _ in range(20):
            program.step()
        takes = finish(node, program)

        numbers = sorted({number for take, _ in takes for number in take.images.values()})
        random.shuffle(numbers)
        images = {number: restored(node, home, number, random) for number in numbers}

    assert {moment.until_ns for _, moment in takes} >= {moment.until_ns for moment in program.moments if moment.call}
    for take, moment in takes:
        kill, ext4, later, reordered, posix = (images[take.images[state]] for state in get_args(CrashState))
        assert kill == moment.live
        assert posix == moment.synced
        assert without_data(ext4) == without_data(moment.at_last_sync)
        assert without_data(later) == without_data(reordered) == without_data(moment.live)
        assert {path: later[path].data for path in moment.plain} == moment.plain
        assert len({one.first_name for path, one in reordered.items() if one != later[path]}) <= 1
        if moment.latest_write:
            path, pages = moment.latest_write
            expected = bytearray(moment.plain[path])
            expected[pages] = moment.live[path].data[pages]
            assert reordered[path].data == expected


@pytest.mark.parametrize("seed", range(2))
def test_a_call_gets_an_image_however_often_a_file_of_the_same_name_has_had_it(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(crash_images, "EARLY_TAKES_S", 0)
    random = Random(seed)
    with started(tmp_path, random, ("kill",)) as (node, home):
        program = Program(node, home, random)
        files = sorted(path for path in home.rglob("*") if path.is_file())
        for path in random.sample(files, len(files)):
            for _ in range(random.choice((1, 3, 11))):
                program.write(path, 0)
            program.sync_one(path)
        taken = {moment.until_ns for _, moment in finish(node, program)}

    afterwards = {}
    for moment, following in zip(program.moments, program.moments[1:], strict=False):
        afterwards.setdefault(moment.call, set()).add(following.until_ns)
    assert [call for call, times_ns in afterwards.items() if not times_ns & taken] == []


def make_twin(aspect, home, random, is_second):
    """Add files to a directory. With the same random numbers, both twins differ in nothing but this aspect."""
    path = home / random.choice(FOLDERS) / "twin"
    data = bytearray(random.randbytes(random.choice((5, PAGE_BYTES + 5, 2 * BLOCK_BYTES + 5))))
    match aspect:
        case "last byte":
            path.write_bytes(b"x" * 4 * BLOCK_BYTES + data + bytes([1 + is_second]))
        case "any byte":
            data[random.randrange(len(data))] ^= is_second
            path.write_bytes(data)
        case "order of blocks":
            blocks = [letter * BLOCK_BYTES for letter in (b"a", b"b")]
            path.write_bytes(blocks[is_second] + blocks[not is_second])
        case "position after a hole":
            path.write_bytes(bytes((1 + is_second) * BLOCK_BYTES) + b"a" + bytes((2 - is_second) * BLOCK_BYTES))
        case "length of a hole":
            path.touch()
            os.truncate(path, len(data) + is_second)
        case "name":
            path.with_suffix(f".{is_second:d}").write_bytes(data)
        case "folder":
            (home / "left/deep/y").mkdir()
            (home / "left/deep" / ("y/z" if is_second else "z")).write_bytes(data)  # the last name either way
        case "file of the data":
            for suffix in (".a", ".b"):
                path.with_suffix(suffix).write_bytes(data if (suffix == ".a") == is_second else data[::-1])
        case "type" | "empty folder" if is_second:
            path.mkdir()
        case "type":
            path.touch()
        case "mode":
            random.choice((path.touch, path.mkdir))()
            path.chmod(0o750 if is_second else 0o755)
        case "target":
            path.symlink_to(f"version.{is_second:d}")
        case "hard link":
            path.write_bytes(data)
            (os.link if is_second else shutil.copy)(path, path.with_suffix(".b"))
        case "attribute":
            path.touch()
            with suppress(OSError):
                os.setxattr(path, ATTRIBUTE, bytes([is_second]))


ASPECTS = (
    *("last byte", "any byte", "order of blocks", "position after a hole", "length of a hole", "file of the data"),
    *("name", "folder", "type", "empty folder", "mode", "target", "hard link", "attribute"),
)


@pytest.mark.parametrize("seed", range(2))
def test_what_two_starts_leave_is_one_image_only_if_nothing_tells_them_apart(seed, tmp_path):
    random = Random(seed)
    with started(tmp_path, random, ("kill",)) as (node, home):
        node.ask(End())
        first = node.ask(ListTakes()).takes.takes[-1].images["kill"]
        left = {}
        for aspect, is_second in [*product(ASPECTS, (False, True)), (random.choice(ASPECTS), False)]:
            node.ask(Restore(first))
            make_twin(aspect, home, Random(f"{seed} {aspect}"), is_second)
            listed = listing_of(home)
            number = node.ask(TakeDirectory()).image
            assert left.setdefault(number, listed) == listed, aspect
            assert [other for other, same in left.items() if same == listed] == [number], aspect

        for number in random.sample(sorted(left), len(left)):
            assert restored(node, home, number, random) == left[number]
