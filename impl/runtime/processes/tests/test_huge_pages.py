"""Which memory a node moves into huge pages."""

from types import SimpleNamespace

import pytest

from telegraft.impl.runtime.processes import huge_pages

MAPPINGS = b"""\
00100000-00700000 rw-p 00000000 00:00 0                          [heap]
Size:               6144 kB
Rss:                6000 kB
01000000-01800000 rw-p 00000000 00:00 0
Size:               8192 kB
Rss:                  16 kB
02000000-02400000 rw-p 00000000 fe:00 77                         /caf\xe9/library.so
Size:               4096 kB
Rss:                4096 kB
03000000-03200000 rw-p 00000000 00:00 0
Size:               2048 kB
Rss:                2048 kB
"""


@pytest.mark.parametrize(
    ("setting", "expected"),
    [("always [madvise] never", [0x200000, 0x400000, 0x3000000]), ("always madvise [never]", []), (None, [])],
)
def test_only_resident_anonymous_blocks_are_moved_and_only_if_allowed(setting, expected, tmp_path, monkeypatch):
    moved = []
    libc = SimpleNamespace(madvise=lambda address, *_: moved.append(address.value))
    monkeypatch.setattr(huge_pages.ctypes, "CDLL", lambda _: libc)
    monkeypatch.setattr(huge_pages, "SETTINGS", tmp_path)
    monkeypatch.setattr(huge_pages, "MAPPINGS", tmp_path / "smaps")
    (tmp_path / "smaps").write_bytes(MAPPINGS)
    if setting:
        (tmp_path / "enabled").write_text(setting)

    huge_pages.use_huge_pages()
    assert moved == expected
