"""Finds the folder of a run from the path that a user gives.

    store/                      a store: the newest run, which ``latest`` usually points to
      latest -> echo/20250101T120000.000Z
      echo/                     a test's folder: likewise
        20250101T120000.000Z/   a run

Git without symlinks and most archivers save a link as a text file that holds its target, which is followed too.
"""

import os
import re
from pathlib import Path, PureWindowsPath
from stat import S_ISREG
from typing import NamedTuple
lazy from datetime import datetime

from linearizability.history import HistoryError

LATEST = "latest"
LINKS = (LATEST, "current")

LOG = "jepsen.log"
RESULTS = "results.edn"
REPLAY = "replay.txt"
VERDICT = "verdict.json"
PARAMS = "params.json"

HISTORIES = ("history.jsonl", "history.edn", "history.json", "history.txt", LOG)
"""The files that hold a run's operations, best first. The last two have neither times nor ``:final?``."""

OTHER_RUN_FILES = (LOG, RESULTS, "test.jepsen", "test.fressian", REPLAY, VERDICT)

MAX_LINKS = 8
MAX_LINK_BYTES = 4096

STAMP = re.compile(r"\d{8}T\d{6}(?:\.\d+)?(?:Z|[+-]\d{4})")
"""Matches the start time with which the name of a run's folder begins."""


class Location(NamedTuple):
    """A run's folder, with sentences on how it was found."""

    folder: Path
    notes: tuple[str, ...] = ()


def locate(path: Path) -> Location | None:
    """Return the run that a folder or link stands for; None for any other path. May raise ``HistoryError``."""
    is_link = path.name in LINKS and (_link_target(path) is not None or not path.exists())
    if not is_link and not path.is_dir():
        return None

    folder = _follow(path)
    if folder is None:
        raise _broken_link(path)
    if not folder.is_dir():
        return None
    if not _is_run(folder):
        return _in_store(folder)
    return (_newer_run(folder, path.parent) if path.name == LATEST else None) or Location(folder)


def reject_outdated(file: Path) -> None:
    """Raise ``HistoryError`` for a file in a link ``latest`` that is out of date. The newest run may lack that file."""
    folder = _follow(file.parent) if file.parent.name == LATEST else None
    if folder is not None and (newer := _newer_run(folder, file.parent.parent)):
        fault = f"{file.parent} is out of date, since {newer.folder} is newer"
        raise HistoryError(
            fault, source=str(file), advice=f"Name the folder {file.parent}, or a file in a run's folder"
        )


def run_of(file: Path) -> Location | None:
    """Return the run that a history file belongs to, or None if it stands alone."""
    if file.name.removesuffix(".gz") not in HISTORIES or not file.is_file():
        return None
    folder = _follow(file.parent) or file.parent
    has_company = any(saved_file(folder, name) not in (None, folder / file.name) for name in OTHER_RUN_FILES)
    return Location(folder) if has_company or _start_time(folder.resolve()) else None


def saved_file(folder: Path, name: str) -> Path | None:
    """Return the path of a run's file, which may be compressed, or None if it is missing."""
    return next((path for path in (folder / name, folder / f"{name}.gz") if S_ISREG(_mode(path))), None)


def _mode(path: Path, *, follow_symlinks: bool = True) -> int:
    """Return the mode of a file, or 0 if there is none. Unlike ``Path.exists``, let a ``PermissionError`` propagate.

    Otherwise, a run that the user may not read would be passed over for an older one.
    """
    try:
        return path.stat(follow_symlinks=follow_symlinks).st_mode
    except PermissionError:
        raise
    except OSError, ValueError:
        return 0


def history_files(folder: Path) -> list[Path]:
    """Return the files of a run that may hold its operations, best first."""
    return [path for name in HISTORIES if (path := saved_file(folder, name))]


def run_files(folder: Path) -> list[Path]:
    """Return the files by which a folder is recognized as a run."""
    return [path for name in (*HISTORIES, *OTHER_RUN_FILES) if (path := saved_file(folder, name))]


def _is_run(folder: Path) -> bool:
    return bool(run_files(folder))


def _in_store(store: Path) -> Location:
    """Return the run that a store or a test's folder stands for."""
    latest = _follow(store / LATEST)
    if latest is not None and _is_run(latest):
        note = f"chose the run that {store / LATEST} points to"
        return _newer_run(latest, store) or Location(latest, (note,))

    newest = _newest_run(store)
    if newest is None:
        advice = "Name a history file, or a run's folder such as store/latest"
        raise HistoryError("is a directory that holds no run", source=str(store), advice=advice)
    return Location(newest, (f"chose the newest run in {store}, which has no working link {LATEST}",))


def _newer_run(run: Path, store: Path) -> Location | None:
    """Return the newest run if ``latest`` is out of date. Jepsen leaves it unchanged when a run crashes."""
    started = _start_time(run)
    newest = _newest_run(store)
    if started is None or newest is None or (_start_time(newest) or started) <= started:
        return None
    return Location(newest, (f"chose the newest run in {store}, since {LATEST} points to an older one",))


def _newest_run(store: Path) -> Path | None:
    candidates = [*store.glob("[0-9]*T*"), *store.glob("*/[0-9]*T*")]
    dated = [(started, path) for path in candidates if (started := _start_time(path))]
    return next((path for _, path in sorted(dated, reverse=True) if _is_run(path)), None)


def _start_time(folder: Path) -> datetime | None:
    stamp = STAMP.match(folder.name)
    try:
        return datetime.fromisoformat(stamp[0]) if stamp else None
    except ValueError:
        return None


def _follow(path: Path) -> Path | None:
    """Follow links of both kinds. Return None if they lead nowhere."""
    for _ in range(MAX_LINKS):
        target = _link_target(path)
        if target is None:
            return path if _mode(path) else None

        # A store that was moved may have absolute links. They end with the test's and the run's name.
        parts = PureWindowsPath(target).parts  # splits at both kinds of slash
        candidates = [path.parent / target, path.parent.joinpath(*parts[-2:]), path.parent.joinpath(*parts[-1:])]
        found = next((candidate for candidate in candidates if _mode(candidate, follow_symlinks=False)), None)
        if found is None:
            return None
        path = found
    return None


def _link_target(path: Path) -> str | None:
    """Return the target of a symlink, or of a link that was saved as text; None for anything else."""
    if path.is_symlink():
        return os.readlink(path)
    if path.name not in LINKS or not path.is_file() or path.stat().st_size > MAX_LINK_BYTES:
        return None
    text = path.read_text(encoding="utf-8-sig", errors="replace").strip()
    is_path = text.isprintable() and not text.startswith(("{", "[", "(", "#"))  # a history may be named latest too
    return text if text and is_path else None


def _broken_link(path: Path) -> HistoryError:
    """Return the error for a link that leads nowhere. Another run's verdict would not answer the user's question."""
    target = _link_target(path)
    fault = "does not exist" if target is None else f"points to {target}, which does not exist"
    newest = _newest_run(path.parent)
    advice = "Name a run's folder" + ("" if newest is None else f"; the newest is {newest}")
    return HistoryError(fault, source=str(path), advice=advice)
