"""Keeps the model files of earlier tests from slowing down later ones."""

import pytest

from telegraft.model_checks.counterexamples.path_file import MODEL_FILE
from telegraft.model_checks.explorer import named_tuples


@pytest.fixture(autouse=True)
def without_classes_of_earlier_models(monkeypatch: pytest.MonkeyPatch) -> None:
    """All model files have one module name, so a search would watch the named tuples of each that is still alive."""
    earlier = {kind for kind in tuple.__subclasses__() if kind.__module__ == MODEL_FILE}
    subclasses = named_tuples._subclasses
    monkeypatch.setattr(named_tuples, "_subclasses", lambda base: (k for k in subclasses(base) if k not in earlier))
