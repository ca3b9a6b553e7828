"""Finds the specification of a profile by name."""

from __future__ import annotations

from typing import Literal

from model_checks import profiles
from model_checks.counterexamples.subject import Subject
from model_checks.explorer.transition_system import ExplorerError


def find(profile: str, size: Literal["ci", "deep"] = "ci") -> Subject:
    """The subject of a profile, in one of its sizes. Raises ``LookupError`` with a message that names them all."""
    try:
        found = profiles.find(profile)
        return Subject(found.name, found.specification, found.constants(size, {}))
    except ExplorerError as error:
        raise LookupError(str(error)) from None
