"""What the state ``reordered`` keeps of the unsynced writes."""

import mmap

import pytest

from telegraft.harness.cluster.tracer.files.file_tree import PAGE_BYTES
from telegraft.harness.cluster.tracer.files.live_files import LiveFiles
from telegraft.harness.cluster.tracer.files.lost_files import Image


def pages(letters):
    return b"".join(letter.encode() * PAGE_BYTES for letter in letters)


@pytest.fixture
def disk(make_disk):
    return make_disk({"a": pages("ooo"), "b": pages("o")}, crash_states=("kill", "reordered"))


def reordered(disk):
    """Return each file as one letter for each page."""
    tree, files = disk.power.current_names()
    live = Image(tree, LiveFiles(disk.home, {}).read(files, bool))
    contents = disk.power.after_loss("reordered", live).contents
    letters = {
        files[file].name: [chr(one.page(at)[0]) for at in range(0, one.size, PAGE_BYTES)]
        for file, one in contents.items()
    }
    return " ".join("".join(letters[name]) for name in sorted(letters))


@pytest.mark.parametrize(
    ("writes", "expected"),
    [
        ([], "ooo o"),
        ([("a", "x", 2), ("a", "y", 0)], "yoo o"),
        ([("a", "x", 0), ("a", "yy", 1)], "oyy o"),
        ([("a", "x", 0), ("b", "y", 0)], "ooo y"),
        ([("a", "x", 3), ("a", "y", 0)], "yoo o"),
        ([("a", "w", 0), ("a", "x", 3), ("a", "y", 4)], "oooxy o"),
        ([("a", "xxx", 3), ("a", "y", 4)], "oooxy o"),
        ([("a", "x", 0), ("c", "y", 0)], "ooo o y"),
    ],
)
def test_only_the_latest_write_survives_with_what_was_appended_before_it(disk, writes, expected):
    for name, letters, page in writes:
        disk.write(name, pages(letters), page * PAGE_BYTES)
    assert reordered(disk) == expected


def test_synced_write_is_not_the_latest(disk):
    disk.write("a", pages("x"))
    disk.write("a", pages("y"), PAGE_BYTES)
    disk.write("b", pages("z"))
    disk.sync("b")
    assert reordered(disk) == "oyo z"


def test_file_that_was_cut_does_not_mix_old_and_new_pages(disk):
    disk.truncate("a", PAGE_BYTES)
    disk.write("a", pages("x"), PAGE_BYTES)
    disk.truncate("a", 3 * PAGE_BYTES)
    disk.write("a", pages("y"), 2 * PAGE_BYTES)
    assert "y" not in reordered(disk)


def test_lowest_page_of_a_mapping_counts_as_the_latest(disk):
    with (disk.home / "a").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[PAGE_BYTES:] = pages("xy")
    assert reordered(disk) == "oxo o"
