"""Loads a user's model from a Python file."""

import sys
from pathlib import Path
from types import ModuleType
from typing import Any

from linearizability.python_file import place_of, run_file
from telegraft.impl.cli.portable_paths import portable
from telegraft.model_checks.counterexamples.path_file import MODEL_FILE, default_constants
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.audit.model_code import model_namespaces
from telegraft.model_checks.explorer.callbacks import FUNCTIONS, check_functions
from telegraft.model_checks.explorer.derived_functions import with_derived_functions
from telegraft.model_checks.explorer.notation import NotationError, Vocabulary
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError

MISSPELLED = {"false": "False", "none": "None", "null": "None"}
"""The constants of other languages that Python would take for their opposite."""


def load_model(file: Path, constants_text: str | None = None) -> ModelInstance:
    """Run the file and return its model, with the given constants or else its own. Raises ``ExplorerError``."""
    loaded = _run(file)
    model_namespaces(loaded)  # resolves lazy imports, which may define the classes of the constants
    module = with_derived_functions(loaded)
    missing = [name for name in FUNCTIONS if not callable(getattr(module, name, None))]
    if missing:
        hint = ". In a finite model, within returns None" if missing == ["within"] else ""
        raise ExplorerError(f"{file} does not define {', '.join(missing)}; a model needs {', '.join(FUNCTIONS)}{hint}")
    check_functions(module)
    return ModelInstance(portable(file), module, _constants(module, constants_text))


def describe_error(file: Path, error: BaseException) -> str:
    """Return an exception as one line, with the last line of the model file that it passed through."""
    message = f"{file}{place_of(error, file)}: {type(error).__name__}: {error}"

    # Python has no exception types for the two most common mistakes. Only the hint depends on its wording.
    if "unhashable" in str(error):
        return f"{message}; states and actions must be immutable: use tuples, named tuples and frozen sets"
    if "NoneType" in str(error):  # None is a valid state, so it cannot be refused where it is returned
        message += "; check that step returns a state for every action"
        if default_constants(sys.modules.get(MODEL_FILE)) is None:
            message += "; if the model needs constants, define CONSTANTS in the file or pass --constants"
    return message


def _run(file: Path) -> ModuleType:
    try:
        source = file.read_bytes()
    except OSError as error:
        raise ExplorerError(f"{file} cannot be read: {error.strerror or error}") from None
    if b"\0" in source:
        raise ExplorerError(f"{file} is binary or UTF-16; save it as Python source in UTF-8")

    try:
        return run_file(file, MODEL_FILE, file.resolve().parent)
    except SystemExit:
        raise ExplorerError(f'{file} exits when it is loaded; move that under `if __name__ == "__main__":`') from None
    except Exception as error:
        raise ExplorerError(describe_error(file, error)) from None


def _constants(module: ModuleType, text: str | None) -> Any:
    if text is None:
        return default_constants(module)
    meant = MISSPELLED.get(text.lower(), text)
    if meant != text and isinstance(default_constants(module), bool):
        raise ExplorerError(f"invalid --constants: {text} would be a string, which is true; write {meant}")
    try:
        return Vocabulary(module).value(text, default_constants(module))
    except NotationError as error:
        raise ExplorerError(f"invalid --constants: {error}") from None
