"""Repeats a run's steps in a new interpreter with another hash seed.

Real nodes are separate processes, in which sets of strings have different orders, and so may whatever a module
computes as it is imported. Simulated nodes share all that.
"""

import os
import pickle
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.message import joined
from telegraft.harness.simulation.service.attributes import Contents, changes, contents_of
from telegraft.harness.simulation.service.instance import Instance, Result, Step
from telegraft.harness.simulation.service.loading import load_service
from telegraft.harness.simulation.service.reference import Reference
from telegraft.harness.simulation.service.twins import DIFFERS, Twins, listed
from telegraft.impl.runtime.processes.shutdown import end_with_parent

_Script = list[tuple[Step, Result]]


class _Replay(NamedTuple):
    """How far one version got the expected results, and its state at that point."""

    agreed: int
    other_result: str
    contents: Contents
    snapshot: bytes
    digest: bytes | None


def check_in_other_process(service: str, reference: Reference, hash_seed: int, folder: Path) -> None:
    """Raise ``Diagnosis`` if another process gets other results or states. ``folder`` takes a temporary file."""
    scripts = [_script_of(twins) for twins in reference.twins.values()]
    file = folder / "steps.pickle"
    file.write_bytes(pickle.dumps(scripts))

    program = f"import sys; sys.path[:] = {list(map(os.path.abspath, sys.path))!r}; "
    program += f"import {__name__} as child; child.serve({service!r}, {str(file)!r}, {os.getpid()})"
    environment = os.environ | {"PYTHONHASHSEED": str(hash_seed)}
    done = subprocess.run([sys.executable, "-P", "-c", program], env=environment, capture_output=True, check=False)
    if done.returncode:
        raise RuntimeError(f"the service fails in a new process: {done.stderr.decode(errors='replace')[-500:]}")

    replays = pickle.loads(file.read_bytes())
    for twins, script, replay in zip(reference.twins.values(), scripts, replays, strict=True):
        _compare(twins, script, replay, f"a process with PYTHONHASHSEED={hash_seed}")


def _script_of(twins: Twins) -> _Script:
    script = []
    for step, result in zip(twins.steps, twins.results, strict=True):
        try:
            pickle.dumps(step)
        except pickle.PicklingError, TypeError, AttributeError:
            continue  # a query may be any object, even a function
        script.append((step, Result(result.kind, result.content, result.text)))
    return script


def _compare(twins: Twins, script: _Script, replay: _Replay, other: str) -> None:
    if replay.agreed < len(script):
        step, result = script[replay.agreed]
        copy = Instance(twins.factory)
        copy.replay(earlier for earlier, _ in script[: replay.agreed])
        ours = contents_of(copy.machine)
        theirs = replay.contents
        clues = changes(ours.values, theirs.values, DIFFERS) or changes(ours.layout, theirs.layout, DIFFERS)
        symptom = f"{step} {result.text}, but in {other} it {replay.other_result}{listed(clues.values())}"
        advice = "" if clues else "Look for the iteration of a set, or a value that is computed on import"
        found = twins.not_deterministic(joined(symptom, advice))
        found.steps = [*(earlier for earlier, _ in script[: replay.agreed] if earlier.context), step]
        raise found

    if changed := twins.state_changes(twins.snapshot, replay.snapshot, DIFFERS):
        raise twins.not_deterministic(f"the same commands give another state in {other}{changed}")
    if replay.digest != twins.main.digest():
        raise twins.not_deterministic(f"the same commands give another state_digest() in {other}")


def serve(reference: str, file: str, parent: int) -> None:
    """Be the other process: replace the scripts in a file with their replays."""
    end_with_parent(parent)
    service = load_service(reference)
    factories = [service.machine] if service.upgrade is None else [service.machine, service.upgrade]

    replays = []
    for factory, script in zip(factories, pickle.loads(Path(file).read_bytes()), strict=True):
        agreed, other_result = _first_difference(Instance(factory), script)
        copy = Instance(factory)
        copy.replay(step for step, _ in script[:agreed])
        replays.append(_Replay(agreed, other_result, contents_of(copy.machine), copy.snapshot(), copy.digest()))
    Path(file).write_bytes(pickle.dumps(replays))
    os._exit(0)  # finalizing the interpreter would take a fifth of the time


def _first_difference(copy: Instance, script: _Script) -> tuple[int, str]:
    for position, (step, expected) in enumerate(script):
        result = copy.run(step)
        if result != expected:
            return position, result.text
    return len(script), ""
