"""Loads a user's model from a Python file."""

from __future__ import annotations

import sys
import traceback
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import module_from_spec
from pathlib import Path
from types import ModuleType
from typing import Any

from impl.cli.portable_paths import portable
from model_checks.counterexamples.notation import NotationError, Vocabulary
from model_checks.counterexamples.path_file import MODEL_FILE, default_constants
from model_checks.counterexamples.spec_introspection import ModelInstance
from model_checks.explorer.callbacks import FUNCTIONS, check_functions
from model_checks.explorer.transition_system import ExplorerError


def load_model(file: Path, constants_text: str | None = None) -> ModelInstance:
    """Run the file and return its model, with the given constants or else its own. Raises ``ExplorerError``."""
    module = _run(file)
    missing = [name for name in FUNCTIONS if not callable(getattr(module, name, None))]
    if missing:
        raise ExplorerError(f"{file} does not define {', '.join(missing)}; a model needs {', '.join(FUNCTIONS)}")
    check_functions(module)
    return ModelInstance(portable(file), module, _constants(module, constants_text))


def describe_error(file: Path, error: BaseException) -> str:
    """Return an exception as one line, with the last line of the model file that it passed through."""
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename == str(file.absolute())]
    place = f", line {frames[-1].lineno}, in {frames[-1].name}" if frames else ""
    message = f"{file}{place}: {type(error).__name__}: {error}"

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
        source = file.read_bytes()  # as bytes, so that Python honors a BOM or an encoding declaration
    except OSError as error:
        raise ExplorerError(f"{file} cannot be read: {error.strerror or error}") from None
    if b"\0" in source:
        raise ExplorerError(f"{file} is binary or UTF-16; save it as Python source in UTF-8")

    loader = SourceFileLoader(MODEL_FILE, str(file.absolute()))  # tracebacks expect a module to have one
    module = module_from_spec(ModuleSpec(MODEL_FILE, loader))
    module.__file__ = str(file.absolute())
    sys.modules[MODEL_FILE] = module  # dataclasses and the workers' pickles look classes up there
    folder = str(file.resolve().parent)
    if folder not in sys.path:
        sys.path.append(folder)  # for the modules beside it
    try:
        exec(compile(source, module.__file__, "exec", dont_inherit=True), vars(module))
    except SystemExit:
        raise ExplorerError(f'{file} exits when it is loaded; move that under `if __name__ == "__main__":`') from None
    except Exception as error:
        raise ExplorerError(describe_error(file, error)) from None
    return module


def _constants(module: ModuleType, text: str | None) -> Any:
    if text is None:
        return default_constants(module)
    try:
        return Vocabulary(module).value(text)
    except NotationError as error:
        raise ExplorerError(f"invalid --constants: {error}") from None
