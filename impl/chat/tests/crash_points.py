"""A process that ends between any two changes of the real disk."""

from collections.abc import Callable, Iterator
from pathlib import Path

from telegraft.impl.storage.disk import RealDisk


class PowerOff(Exception):
    """The process is gone."""


class OffAfter(RealDisk):
    """Carries out a number of changes, and none after them."""

    def __init__(self, changes: int):
        super().__init__()
        self.left = changes

    def _change(self) -> None:
        if self.left == 0:
            raise PowerOff
        self.left -= 1

    def rename(self, old: Path, new: Path) -> None:
        self._change()
        super().rename(old, new)

    def remove(self, path: Path) -> None:
        self._change()
        super().remove(path)

    def sync_directory(self, path: Path) -> None:
        self._change()
        super().sync_directory(path)

    def open_file(self, path: Path, *, create: bool = False):
        self._change()
        return super().open_file(path, create=create)


def crash_points(folder: Path, work: Callable[[Path, RealDisk], None]) -> Iterator[Path]:
    """Do the work in one new folder after another, with the power going off after no change, one, two ... until it is
    done. Gives each folder as it was left; the last one holds the whole work."""
    for changes in range(100):
        place = folder / str(changes)
        place.mkdir()
        try:
            work(place, OffAfter(changes))
        except PowerOff:
            yield place
        else:
            assert changes > 5, "next to nothing was done"
            yield place
            return
    raise AssertionError("it is never done")
