"""Records the environment variables that a system's file names, so that a replay does not test another set-up.

A value may be a password, and run folders are shared, so only a salted hash is kept.
"""

import hashlib
import inspect
import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.service.description import Description
from telegraft.harness.systems.service.variables import COMMAND_VARIABLES
from telegraft.harness.systems.system import System

REFERENCE = re.compile(r"""(?:\$\{?|process\.env\.|(?:environ\[|environ\.get\(|getenv\()\s*["'])([A-Za-z_]\w*)""")

OF_MACHINE = frozenset(
    ("PATH", "HOME", "USER", "LOGNAME", "HOSTNAME", "SHELL", "PWD", "OLDPWD", "SHLVL", "_", "TMPDIR", "VIRTUAL_ENV")
)
"""These differ wherever a run is replayed. The manual lists them."""

SALT_BYTES = 16
HASH_ROUNDS = 20_000


def record_variables(adapter: type[System]) -> dict[str, str | None]:
    """Return the salt and the hash of each variable that a user's file names, or None for one that is unset."""
    return {name: _hashed(name, os.urandom(SALT_BYTES).hex()) for name in sorted(_named_by(adapter))}


def describe_change(adapter: type[System], recorded: Mapping[str, str | None]) -> str:
    """Describe the first variable that the file still names and that has another value now, or return ""."""
    for name in sorted(recorded.keys() & _named_by(adapter)):
        then = recorded[name]
        now = _hashed(name, (then or "").partition(":")[0])
        if now != then:
            before = "was not set in the run" if then is None else "had another value in the run"
            change = "was set in the run, but is not set now" if now is None else before
            advice = "Restore it, or remove it from `variables` in the run's params.json"
            return f"the environment variable {name} {change}. {advice}"
    return ""


def _hashed(name: str, salt: str) -> str | None:
    if name not in os.environ:
        return None
    digest = hashlib.pbkdf2_hmac("sha256", os.fsencode(os.environ[name]), salt.encode(), HASH_ROUNDS)
    return f"{salt}:{digest.hex()}"


def _named_by(adapter: type[System]) -> set[str]:
    if issubclass(adapter, DescribedService):
        return _inherited_by(adapter.description) - OF_MACHINE
    try:
        source = Path(inspect.getfile(adapter)).read_text(errors="replace")
    except OSError, TypeError:  # a test may pass a class whose module has no file
        return set()
    return _references([source]) - OF_MACHINE


def _inherited_by(service: Description) -> set[str]:
    commands = [service.client, service.load, service.check, service.digest]
    commands += [words for action in service.action.values() for words in action.commands.values()]
    names = _references(word for words in commands for word in words) - COMMAND_VARIABLES.keys()
    for keys in (service, *service.tier.values()):
        if not keys.image:  # an image inherits nothing
            used = _references([*(keys.entrypoint or ()), *keys.command, *keys.files.values()])
            names |= used - {*service.environment, *keys.environment}
    return names - set(service.variables)


def _references(texts: Iterable[str]) -> set[str]:
    return {name for text in texts for name in REFERENCE.findall(text)}
