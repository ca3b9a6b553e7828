"""Gives a folder such as ``/home/ann/My Projects/shop`` a second path, which needs no quoting in any language.

The second path leads through a symbolic link, as in ``/tmp/telegraft-x/1/_/_/My_Projects/shop``. A shell's ``cd ..``
does not follow links back, so each folder above that link stands for a real one, and has links to its entries.
``$here/..`` needs none of those, because it is replaced as a whole.
"""

import re
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

SPECIAL = re.compile(r"[^\w@%+=:,./~-]")


class PlainPaths:
    """The links of one run. Only its user can enter their folder, so nobody else can replace one."""

    def __init__(self) -> None:
        self.root: Path | None = None  # created with the first link
        self.links: dict[Path, Path] = {}  # the real folder of each
        self.stand_ins: dict[Path, Path] = {}  # the same for the folders above them
        self.linked: dict[str, Path] = {}  # the real path of each text that leads through a link

    def of(self, path: Path) -> str:
        """Return the text for an absolute path in a command. Raises ``OSError``."""
        folder = next((one for one in (path, *path.parents) if SPECIAL.search(one.name)), None)
        if folder is None:
            return str(path)

        link = next((link for link, target in self.links.items() if target == folder), None) or self._link(folder)
        text = f"{link}/" if path == folder else str(link / path.relative_to(folder))  # find needs that slash
        self.linked[text] = path
        return text

    def above(self, text: str, levels: int) -> str:
        """Return the text for the real folder that many levels above a ``linked`` one."""
        parents = self.linked[text].parents
        return self.of(parents[min(levels, len(parents)) - 1])

    def _link(self, target: Path) -> Path:
        if self.root is None:
            parent = "/tmp" if SPECIAL.search(tempfile.gettempdir()) else None
            self.root = Path(tempfile.mkdtemp(prefix="telegraft-", dir=parent))

        place = self.root / str(len(self.links) + 1)
        for real in reversed(target.parents):
            place.mkdir()
            self.stand_ins[place] = real
            with suppress(PermissionError):
                for entry in real.iterdir():
                    (place / entry.name).symlink_to(entry)
            place /= SPECIAL.sub("_", target.name) if real == target.parent else "_"
            while place.is_symlink():
                place = place.with_name(f"{place.name}_")
        place.symlink_to(target)
        self.links[place] = target
        return place

    def close(self) -> None:
        """Remove the links. What a command has created beside them belongs in the real folder, so it goes there."""
        if self.root is None:
            return
        with suppress(OSError):  # then the links stay, with whatever could not be moved
            for place, real in self.stand_ins.items():
                for entry in place.iterdir():
                    if not entry.is_symlink() and entry not in self.stand_ins:
                        _move_without_replacing(entry, real / entry.name)
            shutil.rmtree(self.root)
        self.root = None
        self.links = {}
        self.stand_ins = {}


def _move_without_replacing(source: Path, target: Path) -> None:
    """The command has not seen a real file that is newer than the links, so it cannot have meant to replace one."""
    if target.exists(follow_symlinks=False):
        raise FileExistsError(target)
    source.move(target)
