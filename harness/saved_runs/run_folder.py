"""Creates and loads run folders, which hold everything needed to inspect, recheck and replay a run.

    runs/
      latest -> demo/20260801T120000Z-7
      demo/
        latest -> 20260801T120000Z-7
        20260801T120000Z-7/
          replay.txt      the replay command, on the first line
          params.json     the folder's format, the parameters and software versions
          code.json       with a user's adapter or plug-in: how to find it
          adapter.txt     a copy of the user's adapter or TOML file
          client.log      what the adapter and its client library have logged, if anything
          schedule.json   the fault schedule drawn from the seed; with tiers, also the links that the run chose
          history.jsonl   operations, faults and leader changes
          requests.jsonl  of a chat run: every HTTP request and its response
          committed-log.jsonl  of a chat run: the order that its nodes propose for the writes
          sessions.jsonl  with --sessions: uses and revocations of sessions
          steps.jsonl     with ``protocol``: the steps that the nodes have logged
          verdict.json    the verdict
          report.html     the verdict and a timeline of the history
          nodes/          N.toml, N.log and N.data of each node; log-times.jsonl timestamps the logs;
                          N.digest.txt is what ``digest`` printed, if the members differ
          traces/         with --trace: node-N.jsonl, every step of each node

The folder and its symlinks are created first, so that an interrupted run can be found too.
"""

import contextlib
import os
import platform
import shlex
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime
from importlib import metadata
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import msgspec

from linearizability.models import LOAD_MODEL
from linearizability.saved_runs.run_format import FORMAT
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.params.base import KINDS, Params
from telegraft.harness.saved_runs import upgrade
from telegraft.harness.saved_runs.user_code import save_code
from telegraft.impl.cli.portable_paths import portable
from telegraft.impl.runtime.output import print_error

ADAPTER_COPY = "adapter.txt"
"""In a run folder, the user's adapter or TOML file as it was when the run began."""

CAMPAIGN_FILE = "campaign.txt"
"""The file that marks the folder of a campaign of real runs."""

COUNTEREXAMPLE = "counterexample"
"""In that folder, a link to the run that shows its violation."""

MAX_RUNS_PER_SECOND = 100
"""Maximum number of runs with the same seed that may start within one second."""


class RunFolder:
    """The paths of a run's files. ``root`` is the folder given by ``--out``."""

    def __init__(self, root: Path, path: Path) -> None:
        self.root = root
        self.path = path
        self.history = path / "history.jsonl"
        self.schedule = path / "schedule.json"
        self.params = path / "params.json"
        self.verdict = path / "verdict.json"
        self.report = path / "report.html"
        self.client_log = path / "client.log"
        self.traces = path / "traces"  # only with ``Params.trace``
        self.error = path / "harness-error.txt"  # the traceback, only if the harness or the adapter failed

    def write_json(self, path: Path, value: Any) -> None:
        """Atomically write an indented JSON file."""
        unfinished = path.with_name(path.name + ".unfinished")
        content = msgspec.json.format(msgspec.json.encode(value), indent=2)
        try:
            unfinished.write_bytes(content + b"\n")
            unfinished.replace(path)
        finally:
            unfinished.unlink(missing_ok=True)

    def save_verdict(self, value: Any) -> bool:
        """Write verdict.json as evidence, and return whether that worked."""
        with saving_evidence(self.verdict):
            self.write_json(self.verdict, value)
            return True
        return False


@contextlib.contextmanager
def saving_evidence(path: Path) -> Iterator[None]:
    """If the block cannot write this file or folder, print why and go on. A full disk must not hide a verdict."""
    try:
        yield
    except OSError as error:
        print_error(f"{path} cannot be written: {error.strerror or error}")


class NotARunFolder(ValueError):
    """The path is not a run folder, or cannot be read."""


def create(out: Path, params: Params, schedule: Schedule, now: datetime | None = None) -> RunFolder:
    """Create a run folder under ``out``, with the parameters, the schedule and the replay command."""
    folder = new_folder(out, params.name, params.seed, now)
    path = folder.path
    (path / "nodes").mkdir()
    environment = {
        "telegraft": metadata.version("telegraft"),
        "python": platform.python_version(),
        "system": f"{platform.system()} {platform.release()} {platform.machine()}",
        "started": datetime.now(UTC).isoformat(timespec="seconds"),
    }
    folder.write_json(folder.params, {"format": FORMAT} | params.saved() | environment)
    save_code(path, params.user_file, params.workdir, params.subject.options.values())
    if params.subject.has_adapter and os.path.isfile(params.user_file):
        shutil.copyfile(params.user_file, path / ADAPTER_COPY)
    save_schedule(folder, params, schedule)
    mark_latest(folder)
    return folder


def save_schedule(folder: RunFolder, params: Params, schedule: Schedule) -> None:
    """Write the schedule, and the command that replays it."""
    folder.schedule.write_bytes(schedule.encode())
    replay = replay_command(folder, params, schedule)
    partition = f" --partition {shlex.quote(params.partition_by)}" if params.partition_by else ""
    options = "".join(f" --{name} {shlex.quote(value)}" for name, value in params.check_options.items())
    if params.duration_s > params.check_deadline_s:
        options += f" --deadline {params.duration_s:g}"
    history = portable(folder.history, params.workdir)
    model = portable(params.model_name, params.workdir)
    again = f"To check the recorded history again: telegraft check {shlex.quote(history)} "
    again += f"--model {shlex.quote(model)}{partition}{options}"
    if model == LOAD_MODEL:
        again = "The verdict rests on `check`, which only such a run can repeat."
    (folder.path / "replay.txt").write_text(
        f"{replay}\n\n"
        f"This command repeats the run with the same fault schedule and client choices; process\n"
        f"timing differs. {again}\n"
    )


def new_folder(out: Path, name: str, seed: int, now: datetime | None = None) -> RunFolder:
    """Create an empty run folder in ``out / name``, named after the time and the seed."""
    (out / name).mkdir(parents=True, exist_ok=True)
    stamp = (now or datetime.now(UTC)).strftime("%Y%m%dT%H%M%SZ")
    return RunFolder(out, make_unique(out / name, f"{stamp}-{seed}"))


def mark_latest(folder: RunFolder, *, everywhere: bool = True) -> None:
    """Point the ``latest`` symlink beside the folder at it and, with ``everywhere``, that of the root too."""
    update_symlink(folder.path.with_name("latest"), folder.path.name)
    if everywhere:
        update_symlink(folder.root / "latest", str(folder.path.relative_to(folder.root)))


def replay_command(folder: RunFolder, params: Params, schedule: Schedule) -> str:
    """Return the command that repeats the run, naming its seed if that reproduces ``schedule``, else its folder."""
    is_more_lenient = params.first_start == "kept"  # than a new run with its seed
    if params.schedule is None and schedule.has_faults_of(draw_schedule(params)) and not is_more_lenient:
        return params.replay_command(folder.root)
    path = portable(folder.path, params.workdir)
    return shlex.join(["telegraft", "harness", "replay", path, "--out", portable(folder.root, params.workdir)])


def make_unique(home: Path, name: str) -> Path:
    """Create the folder ``name`` in ``home``, with a numeric suffix if it already exists."""
    for number in range(1, MAX_RUNS_PER_SECOND + 1):
        path = home / (name if number == 1 else f"{name}.{number}")
        with contextlib.suppress(FileExistsError):
            path.mkdir()
            return path
    raise FileExistsError(f"{home / name} and {MAX_RUNS_PER_SECOND} more exist: choose another folder with --out")


def update_symlink(link: Path, target: str) -> None:
    """Atomically point a symlink at ``target``. Do nothing where symlinks are unsupported."""
    with contextlib.suppress(OSError, NotImplementedError):
        fresh = link.with_name(f".{link.name}.{os.getpid()}")
        fresh.unlink(missing_ok=True)
        fresh.symlink_to(target)
        fresh.replace(link)


def is_simulated(path: Path) -> bool:
    """Return whether the path is a plan, or the folder of a simulated run or campaign, and not of a real run."""
    if os.path.isfile(path):
        return path.suffix.lower() == ".json" and not os.path.exists(path.with_name("params.json"))
    return any(os.path.isfile(path / name) for name in ("plan.json", "digest.txt"))


def single_run(path: Path) -> Path:
    """Return the folder of a campaign's counterexample if ``path`` has one, else ``path``."""
    return path / COUNTEREXAMPLE if os.path.isdir(path / COUNTEREXAMPLE) else path


def load_params(path: Path) -> Params:
    """Load params.json as the ``Params`` class that its ``kind`` field names. Raises ``NotARunFolder``."""
    file = path / "params.json"
    try:
        values = upgrade.params(msgspec.json.decode(file.read_bytes(), type=dict[str, Any]))
        name = values.get("kind")
        if not isinstance(name, str) or name not in KINDS:
            raise ValueError(f"unknown run kind {name!r}; expected one of {', '.join(KINDS)}")
        kind: type[Params] = resolve_name(KINDS[name].params)
        return kind.model_validate({key: values[key] for key in kind.model_fields if key in values})
    except FileNotFoundError, NotADirectoryError:
        if path.is_dir():
            problem = "has no params.json"
        elif path.exists():
            problem = "is a file"
        else:
            problem = "does not exist"
        raise NotARunFolder(f"{path} {problem}: expected a run folder, for example runs/latest") from None
    except (OSError, ValueError, RecursionError) as error:
        raise NotARunFolder(f"{file} cannot be read: {error}") from None


def load_schedule(path: Path, params: Params) -> Schedule:
    """Load a run's recorded fault schedule, since the same seed need not give the same one again.

    Generate a new one if the file is missing or does not match an edited params.json. Raises ``NotARunFolder``.
    """
    file = RunFolder(path, path).schedule
    try:
        recorded = msgspec.json.decode(file.read_bytes(), type=Schedule)
    except FileNotFoundError:
        return draw_schedule(params)
    except (OSError, ValueError, RecursionError) as error:
        raise NotARunFolder(f"{file} cannot be read: {error}") from None
    topology = params.topology
    families = (*params.faults, "kill") if params.image_faults else params.faults  # those have episodes
    fits = (recorded.seed, recorded.duration_s) == (params.seed, params.duration_s) and all(
        fault.family in families and fault.fits(topology) for fault in (*recorded.faults, *recorded.retries)
    )
    return recorded if fits else draw_schedule(params)
