"""Builds the command that checks a file with a given model object. It is the inverse of ``models.find``."""

import inspect
import shlex
import sys
from annotationlib import Format
from pathlib import Path
from typing import Any, NamedTuple

from linearizability.model import Model
from linearizability.model_wrappers import CopyingModel
from linearizability.models import FOUND_AS, WITH_LEVELS, built_in_class
from linearizability.models.keyed import Keyed
from linearizability.models.reply_modes import WithReplies
from linearizability.models.transactions.levels import SEQUENTIAL
from linearizability.models.transactions.sequential_registers import SequentialRegisters

PLACEHOLDER = "FILE.py:FUNCTION"


class CheckCommand(NamedTuple):
    line: str
    advice: str  # what the reader must do for it to work, if anything


def check_command(program: str, file: str, model: Model[Any], folder: Path | None = None) -> CheckCommand:
    """Return the command that explains ``file`` when it runs in ``folder``, by default the current one.

    Options that ``program`` already has are not repeated.
    """
    name, options = _selection(model)
    source, _, attribute = name.rpartition(":")
    is_file = source.endswith(".py")
    if is_file and folder is not None and not Path(source).is_absolute():
        name = f"{Path(source).resolve().relative_to(folder.resolve(), walk_up=True)}:{attribute}"
    given = {word.partition("=")[0] for word in program.split()}
    words = [word for option in sorted(options.keys() - given) for word in (option, options[option])]
    line = f"{program} {shlex.join([*words, file, '--model', name or PLACEHOLDER, '--explain'])}"

    if not name:
        return CheckCommand(line, f"Replace {PLACEHOLDER} with a function without arguments that returns your model.")
    if is_file:
        return CheckCommand(line, "The command loads your model, so run it in the folder of this report.")
    if source:
        return CheckCommand(line, "The command loads your model, so run it in the folder and environment of the check.")
    return CheckCommand(line, "")


def _selection(model: Any) -> tuple[str, dict[str, str]]:
    """Return the value of ``--model``, or "" if there is none, and the other options that select ``model``."""
    options: dict[str, str] = {}
    while FOUND_AS not in vars(model) and type(model).__module__.startswith("linearizability."):
        if isinstance(model, Keyed) and not options:  # the command splits once, and before all else
            options["--partition"] = str(model.key)
        elif isinstance(model, WithReplies):
            options["--replies"] = model.meaning
        elif isinstance(model, SequentialRegisters):
            options["--level"] = SEQUENTIAL.name
        elif not isinstance(model, CopyingModel):
            break
        model = model.model

    if FOUND_AS in vars(model):
        return vars(model)[FOUND_AS], options
    if model.name in WITH_LEVELS and type(model) is WITH_LEVELS[model.name]():
        return model.name, options | {"--level": model.level.name}
    if not _has_default_arguments(model):
        return "", {}
    if type(model) is built_in_class(model.name):
        return model.name, options

    reference = _class_reference(type(model))
    return reference, options if reference else {}


def _has_default_arguments(model: Model[Any]) -> bool:
    """Return whether calling the model's class without arguments, as the command does, gives the same model."""
    try:
        parameters = inspect.signature(type(model), annotation_format=Format.FORWARDREF).parameters
        return not parameters or type(model)().__getstate__() == model.__getstate__()
    except Exception:  # the class requires arguments, or its fields cannot be compared
        return False


def _class_reference(cls: type) -> str:
    """Return ``FILE.py:NAME`` or ``MODULE:NAME`` for a class; "" if another process cannot load it."""
    module = sys.modules.get(cls.__module__)
    if module is None or getattr(module, cls.__name__, None) is not cls:
        return ""
    spec = getattr(module, "__spec__", None)
    if spec is not None and spec.parent:  # as a file, it would lose its relative imports
        return f"{spec.name}:{cls.__name__}"

    file = Path(getattr(module, "__file__", None) or "")
    if file.is_relative_to(Path.cwd()):  # a relative path also works in another checkout
        file = file.relative_to(Path.cwd())
    return f"{file}:{cls.__name__}" if file.suffix == ".py" else ""
