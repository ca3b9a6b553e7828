"""Presents a user's model file as a profile."""

from pathlib import Path

from telegraft.model_checks.explorer.notation import standard_fields_of
from telegraft.model_checks.model_source import load_model
from telegraft.model_checks.profiles import BOUNDS, Profile


def load(file: Path, constants_text: str | None = None) -> Profile:
    """Run the file and return its model, with the given constants or else its own. Raises ``ExplorerError``."""
    model = load_model(file, constants_text)
    adjustable = tuple(name for name in standard_fields_of(model.constants) or () if name in BOUNDS)
    return Profile(
        model.profile,
        "a model file",
        model.specification,
        ci=model.constants,
        deep=model.constants,
        deep_takes="same as the ci size",
        adjustable=adjustable,
    )
