"""Records where a run's service, plug-in or adapter is, and finds it again in the checkout that replays the run.

In memory, these paths are absolute, because workers have other working directories. Saved files have them relative to
the working directory. code.json adds the way from the run folder, for a replay that starts somewhere else.

If a saved path is absolute, the project's root is unknown, so a file matches if its path in a checkout is the end of
the saved one.
"""

import os
import re
import stat
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from telegraft.harness.params.defaults import RUNS
from telegraft.harness.saved_runs import upgrade
from telegraft.harness.saved_runs.wrappers import Wrapper, is_wrapper_path, read_wrapper, write_wrapper
from telegraft.impl.cli.portable_paths import portable
from telegraft.impl.runtime.output import ERROR

CODE_FILE = "code.json"

ADVICE = "To choose a checkout or a file, use --code"

PATH_IN_TEXT = re.compile(r"""(?<![^\s=,:'"])/[^\s,:'"/][^\s,:'"]*""")


class CodeNotFound(Exception):
    """The code of a saved run is missing, or several different files may be it."""


class SavedCode(msgspec.Struct, omit_defaults=True):
    """The content of code.json."""

    links: dict[str, str] = {}
    """For each saved path, the same file relative to the run folder."""
    wrappers: dict[str, Wrapper] = {}
    """By saved path. A wrapper is in neither the run folder nor another checkout."""
    option_paths: dict[str, str] = {}
    """The saved path for each absolute one in the options of an adapter that leads into the project."""


def save_code(folder: Path, file: str, workdir: Path, options: Iterable[str] = ()) -> None:
    """Write code.json, if the run has a ``file`` of the user's or the values of its ``options`` name one."""
    code = SavedCode()
    if wrapper := read_wrapper(Path(file)):
        code.wrappers[portable(file, workdir)] = wrapper.with_paths(lambda path: portable(path, workdir))
        file = wrapper.file

    for value in options:
        for path in [value] if os.path.exists(value) else PATH_IN_TEXT.findall(value):
            if portable(path, workdir) != path:
                code.option_paths[path] = portable(path, workdir)

    for path in filter(None, (file, *code.option_paths)):
        code.links[portable(path, workdir)] = os.path.relpath(path, (workdir / folder).resolve())
    if code != SavedCode():
        (folder / CODE_FILE).write_bytes(msgspec.json.format(msgspec.json.encode(code)) + b"\n")


class _Move(NamedTuple):
    """A project's folder as it was saved, and as it is now."""

    old: Path
    new: Path

    def apply(self, path: str) -> str:
        if Path(path).is_relative_to(self.old):
            return os.path.normpath(self.new / Path(path).relative_to(self.old))
        return os.path.abspath(path)


def _move_of(saved: Path, found: Path) -> _Move:
    """Return the move that explains a file's new path. Only its folders count, since it may have been renamed."""
    old = saved.parent
    new = found.parent
    while old.name and old.name == new.name:
        old = old.parent
        new = new.parent
    return _Move(old, new)


class CodeFinder:
    """Finds the code of the saved run or plan ``run``. ``chosen`` is ``--code``, and new wrappers go to ``out``."""

    def __init__(self, run: Path, chosen: Path | None = None, out: Path = RUNS) -> None:
        self._folder = run.resolve() if os.path.isdir(run) else run.resolve().parent
        self._chosen = chosen.resolve() if chosen else None
        self._out = out
        self._has_code = False
        self._move = _Move(Path(), self._chosen if self._chosen and self._chosen.is_dir() else Path.cwd())
        self._code = SavedCode()
        with suppress(OSError, ValueError):  # a plan alone has none
            stored = msgspec.json.decode((self._folder / CODE_FILE).read_bytes(), type=dict[str, dict[str, Any]])
            self._code = msgspec.convert(upgrade.code(stored), SavedCode)

    def file(self, saved: str) -> str:
        """Return the absolute path of the file to run for a saved path, or "" for "". Raises ``CodeNotFound``."""
        if not saved:
            return ""

        self._has_code = True
        try:
            wrapper = self._wrapper(saved)
            if wrapper is None:
                return self._choose(Path(saved))

            file = self._choose(Path(wrapper.file)) if wrapper.file else ""
            moved = replace(wrapper.with_paths(self._move.apply), file=file)
            self._announce_imports(moved)
            return str(write_wrapper(moved, self._out))
        except OSError as error:
            raise CodeNotFound(f"the run's {saved} cannot be prepared: {error}. Check --code and --out") from None

    def option(self, name: str, value: str) -> str:
        """Return an adapter's option with its absolute paths in this checkout. Call ``file`` first, if there is one."""
        is_one_path = os.path.isabs(value) and os.path.exists(self._option_path(value))
        if is_one_path or value in self._code.option_paths:
            value = self._option_path(value)
        else:
            value = PATH_IN_TEXT.sub(lambda match: self._option_path(match[0]), value)

        if any(os.path.exists(path) for path in (value, *PATH_IN_TEXT.findall(value)) if os.path.isabs(path)):
            ERROR.write_line(f"using --option {name}={value}. To change it, edit the run's params.json")
        return value

    def warn_if_unused(self) -> None:
        """Say so if ``--code`` has no effect. Call this after ``file``."""
        if self._chosen and not self._has_code and not self._code.option_paths:
            ERROR.write_line("warning: ignoring --code: the run has no service, plug-in or adapter of yours")

    def _option_path(self, path: str) -> str:
        saved = self._code.option_paths.get(path)
        if saved is None:
            moved = self._move.apply(path)
            is_moved = Path(moved) != Path(path) and os.path.exists(moved)
            return moved if is_moved else path

        moved = self._move.apply(saved)
        linked = self._linked(Path(saved))
        return str(linked[0]) if linked and not os.path.exists(moved) else moved

    def _wrapper(self, saved: str) -> Wrapper | None:
        """Return the wrapper that a saved path names, with its paths as they were saved."""
        if saved in self._code.wrappers:
            return self._code.wrappers[saved]

        copies = [*self._candidates(Path(saved)), *self._search(Path(saved))] if is_wrapper_path(Path(saved)) else []
        wrapper = next(filter(None, map(read_wrapper, copies)), None)
        if wrapper is None or wrapper.file:
            return wrapper

        # The wrapper names only the module. Its file is the one whose path fits best.
        stem = wrapper.module.replace(".", "/")
        files = [Path(folder, stem + ending) for folder in wrapper.paths for ending in (".py", "/__init__.py")]
        fits = [
            (not os.path.isfile(file), len(_move_of(file, found).old.parts), str(file))
            for file in files
            for found in self._candidates(file) or self._search(file)
        ]
        return replace(wrapper, file=min(fits)[-1]) if fits else wrapper

    def _announce_imports(self, wrapper: Wrapper) -> None:
        """Print the folders on a test's import path that belong to neither this checkout nor this Python."""
        root = Path.cwd() if self._move.old == self._move.new else self._move.new
        for path in dict.fromkeys(wrapper.paths):
            is_local = path in sys.path or any(map(Path(path).is_relative_to, (root, Path(sys.prefix))))
            if not is_local and os.path.exists(path):
                ERROR.write_line(f"importing from {path}, as the saved run did")

    def _choose(self, saved: Path) -> str:
        """Return the only file that a saved path can mean, and print it unless it is obvious."""
        candidates = self._candidates(saved)
        if not candidates:
            place = self._chosen or "the working directory or above the run"
            raise CodeNotFound(f"the run needs {saved}, which is not in {place}. {ADVICE}")
        if len(candidates) > 1 and len({file.read_bytes() for file in candidates}) > 1:
            listed = " or ".join(map(str, candidates))
            raise CodeNotFound(f"the run's {saved} may be {listed}, which differ. {ADVICE}")

        found = candidates[0]
        is_obvious = not saved.is_absolute() and candidates == _matches(saved, Path.cwd())
        if not is_obvious and not self._chosen:
            origin = "" if found == saved else f" for the run's {saved}"
            ERROR.write_line(f"using {found}{origin}. {ADVICE}")
        self._move = _move_of(saved, found)
        return str(found)

    def _candidates(self, saved: Path) -> list[Path]:
        if self._chosen is None:
            return self._search(saved)
        return _matches(saved, self._chosen) if self._chosen.is_dir() else [self._chosen]

    def _search(self, saved: Path) -> list[Path]:
        """Return the matches in the current checkout and in the one that holds the run, or else the file that ran."""
        linked = self._linked(saved)
        if linked == [saved]:
            return linked  # it is outside the project, where a file of the same name is another one

        files = _nearest(saved, Path.cwd())
        near_run = linked or _nearest(saved, self._folder)
        if linked or saved.is_absolute():  # in a handwritten plan, a relative path prefers the working directory
            files += [file for file in near_run if self._folder.is_relative_to(_move_of(saved, file).new)]
        if not saved.is_relative_to(Path.cwd()):
            files = [file for file in files if file != saved]

        original = [saved] if os.path.isfile(saved) else []
        return list(dict.fromkeys(files)) or near_run or original

    def _linked(self, saved: Path) -> list[Path]:
        link = self._code.links.get(str(saved))
        return [(self._folder / link).resolve()] if link and os.path.exists(self._folder / link) else []


def _nearest(saved: Path, start: Path) -> list[Path]:
    """Return the matches in the nearest folder, from ``start`` up to the root of its checkout, that has any."""
    for folder in (start, *start.parents):
        if folder != Path.cwd() and folder.stat().st_mode & stat.S_ISVTX:
            break  # a shared folder such as /tmp has the files of other users
        files = _matches(saved, folder)
        if files or os.path.exists(folder / ".git"):
            return files
    return []


def _matches(saved: Path, root: Path) -> list[Path]:
    """Return the files that a saved path may mean in the checkout ``root``, the closest match first."""
    starts = range(1, len(saved.parts)) if saved.is_absolute() else [0]
    paths = [root.joinpath(*saved.parts[start:]) for start in starts]
    files = [path.resolve() for path in paths if os.path.isfile(path)]
    return [saved] if saved in files else files
