"""Writes that were not synced are lost at a kill, and all others stay."""

import os
import subprocess
import sys

import pytest

from harness.cluster.unsynced_writes import FaultUnsupported, Journal, compile_library

PROGRAM = """
import os, sys, time

def opened(name, more=0):
    return os.open(f"{sys.argv[1]}/{name}", os.O_CREAT | os.O_RDWR | more)

both = opened("both")
os.write(both, b"0123456789")
os.fsync(both)
os.pwrite(both, b"xxxx", 2)
os.writev(both, [b"mo", b"re"])
at_once = opened("at-once", os.O_APPEND | os.O_DSYNC)
os.write(at_once, b"syn")
os.write(at_once, b"ced")
cut = opened("cut")
os.write(cut, b"long")
os.truncate(cut, 0)
os.write(cut, b"!")
moved = opened("draft")
os.write(moved, b"moved")
os.fdatasync(moved)
os.write(moved, b" and more")
os.rename(f"{sys.argv[1]}/draft", f"{sys.argv[1]}/moved")
print("ready", flush=True)
time.sleep(1000)
"""


def killed(directory, environment, source=PROGRAM):
    """The journal's words on the program above before it is killed."""
    command = [sys.executable, "-P", "-c", source, str(directory)]
    with subprocess.Popen(command, env=os.environ | environment, stdout=subprocess.PIPE) as program:
        assert program.stdout.readline() == b"ready\n"
        try:
            yield program.pid
        finally:
            program.kill()


def contents(directory):
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def test_what_was_not_synced_is_lost_at_a_kill(tmp_path):
    directory = tmp_path / "1"
    directory.mkdir()
    journal = Journal(directory, compile_library(tmp_path))
    environment = journal.begin()
    for pid in killed(directory, environment):
        assert journal.bypass_reason([pid]) == ""
    assert contents(directory)["both"] == b"01xxxx6789more"
    assert journal.undo() == 5
    assert contents(directory) == {"both": b"0123456789", "at-once": b"synced", "cut": b"", "moved": b"moved"}


def test_a_program_that_the_library_does_not_see_is_named(tmp_path):
    directory = tmp_path / "1"
    directory.mkdir()
    journal = Journal(directory, compile_library(tmp_path))
    journal.begin()
    for pid in killed(directory, {}):
        assert "not write through the C library" in journal.bypass_reason([pid])


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    return compile_library(tmp_path_factory.mktemp("library"))


@pytest.fixture
def journal(tmp_path, library):
    (tmp_path / "1").mkdir()
    return Journal(tmp_path / "1", library)


def program(body):
    """A program that makes one ordinary write, which must not hide the others."""
    start = "import ctypes, mmap, os, sys, time\nos.chdir(sys.argv[1])\n"
    start += "os.write(os.open('pid', os.O_CREAT | os.O_WRONLY), b'1')\n"
    return f"{start}{body}\nprint('ready', flush=True)\ntime.sleep(1000)"


MAPS = """
file = os.open({!r}, os.O_CREAT | os.O_RDWR)
os.write(file, bytes(4096))
mapped = mmap.mmap(file, 0, access=mmap.{})
"""


@pytest.mark.parametrize("then", ["mapped[0] = 1", "mapped[0] = 1; mapped.close(); os.close(file)"])
def test_a_file_that_is_written_through_mmap_is_named(then, journal, tmp_path):
    output = "it writes log through a shared memory mapping"
    for pid in killed(tmp_path / "1", journal.begin(), program(MAPS.format("log", "ACCESS_WRITE") + then)):
        assert output in journal.bypass_reason([pid])
    with pytest.raises(FaultUnsupported, match=output):
        journal.undo()


@pytest.mark.parametrize(
    ("name", "access"),
    [
        ("log", "ACCESS_READ"),
        ("log", "ACCESS_COPY"),
        ("chat.db-shm", "ACCESS_WRITE"),
        ("pg_dynshmem/mmap.1", "ACCESS_WRITE"),
    ],
)
def test_a_mapping_that_stores_no_data_is_not_a_bypass(name, access, journal, tmp_path):
    (tmp_path / "1" / "pg_dynshmem").mkdir()
    for pid in killed(tmp_path / "1", journal.begin(), program(MAPS.format(name, access))):
        assert journal.bypass_reason([pid]) == ""
    assert journal.has_seen_writes


@pytest.mark.parametrize("is_stderr", [False, True])
def test_a_file_that_grows_unrecorded_is_named_unless_it_is_the_output(is_stderr, journal, tmp_path):
    log = tmp_path / "1" / "log"
    log.write_text("old")
    body = "os.dup2(os.open('log', os.O_WRONLY), 2)" if is_stderr else ""
    for pid in killed(tmp_path / "1", journal.begin(), program(body)):
        log.write_text("old and new")  # as by fwrite or a raw system call
        assert journal.bypass_reason([pid]).endswith("stdio): log") != is_stderr


def test_a_process_without_the_library_is_named_although_its_file_keeps_its_size(journal, tmp_path):
    (tmp_path / "1" / "pid").write_text("0")
    journal.begin()
    for pid in killed(tmp_path / "1", {}, program("")):
        assert "did not load the preloaded library" in journal.bypass_reason([pid])


def test_without_a_compiler_the_advice_is_to_install_one(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(FaultUnsupported, match="install gcc"):
        compile_library(tmp_path)
