"""Tells a user which extra of the distribution a command lacks."""

import shlex
import sys
from importlib import import_module


def install_hint(extra: str) -> str:
    """Return the advice to install an extra of ``pyproject.toml``."""
    # Only this interpreter's pip knows the installed Telegraft. Another would look the name up in a package index.
    return f"add the `{extra}` extra: {shlex.quote(sys.executable)} -m pip install 'telegraft[{extra}]'"


def missing_extra(extra: str, module: str) -> str:
    """Return a message that names ``extra`` if its ``module`` cannot be imported, and otherwise ""."""
    problem = import_problem(module)
    return f"{problem}; {install_hint(extra)}" if problem else ""


def import_problem(module: str) -> str:
    """Return why a module cannot be imported, or "" if it can."""
    try:
        import_module(module)
    except ImportError as error:
        is_absent = isinstance(error, ModuleNotFoundError) and error.name == module
        problem = "is not installed" if is_absent else f"cannot be imported ({error})"
        return f"the Python package {module} {problem}"
    return ""


def missing_for_push() -> str:
    """Return why this installation cannot use Web Push, or "" if it can."""
    missing = missing_extra("push", "http_ece") or missing_extra("push", "py_vapid")
    return f"cannot use Web Push: {missing}" if missing else ""
