"""Keeps the import paths of earlier releases working, and gives each package both of its names.

The four ``PACKAGES`` are top-level in a checkout (``harness``) and below ``telegraft`` in the wheel
(``telegraft.harness``, see ``hatch_build.py``). In both layouts the other name is an alias, as is each key of
``MOVED``. An alias imports the same module object as the real name. It yields to a user's own top-level module.

``telegraft.pth`` calls ``install`` whenever the interpreter starts, so this module and ``telegraft/__init__.py``
import nothing that is not loaded by then.
"""

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec
    from types import CodeType, ModuleType
    from typing import Any

PACKAGES = ("harness", "impl", "model_checks", "spec")

MOVED = {
    "harness.campaign.raft_core.faults": "harness.simulation.core.campaigns.faults",
    "harness.campaign.raft_core.leases": "harness.simulation.core.campaigns.leases",
    "harness.campaign.raft_core.membership": "harness.simulation.core.campaigns.membership",
    "harness.recorder": "harness.run.recorder",
    "harness.simulation.search": "harness.campaign.simulated",
    "harness.systems.adapters.chat": "harness.chat.system",
    "harness.systems.verdicts": "harness.systems.expected_verdicts",
    "harness.tests.public_surface": "harness.tools.public_surface",
    "impl.chat.snapshot": "impl.chat.store.snapshots",
    "impl.http.tests.judged": "harness.tools.api_fuzzing",
    "impl.http.tests.reference": "harness.tools.api_reference",
    "impl.network.security": "impl.transport.peer_tls",
    "impl.operate.members": "impl.cli.members",
    "impl.quick_loop": "impl.runtime.event_loop",
    "impl.raft.tests.campaigns": "harness.campaign.raft_core",
    "harness.simulation.campaigns": "harness.campaign.raft_core",  # after its older name, which ``released_name`` gives
    "impl.tls.certificates": "impl.transport.tls.certificates",
    "model_checks.conformance.tests.lockstep_campaign": "harness.campaign.raft_core.lockstep",
    "model_checks.models.two_phase": "model_checks.profiles.two_phase",
    "model_checks.story.telling": "model_checks.counterexamples.annotated_trace",
    "model_checks.story.text": "model_checks.counterexamples.text",
    "model_checks.tests.lockstep_campaign": "harness.campaign.raft_core.lockstep",
    "spec.by_hand": "spec.raft.interactive",
    "spec.constants": "spec.raft.constants",
}
"""The compatibility table: the released name of each public module that has moved, and its name in the checkout.
A module that ``public_surface.txt`` does not list moves without an entry."""

_HERE = os.path.dirname(__file__)
_IS_WHEEL = os.path.isdir(os.path.join(_HERE, "spec"))
_PREFIX = "telegraft." if _IS_WHEEL else ""
_ROOT = _HERE if _IS_WHEEL else os.path.join(_HERE, "..", "..", "..")


def released_name(module: str) -> str:
    """Return a module's stable name for use in files and JSON output, which survives moves and repackaging."""
    name = module.removeprefix("telegraft.")
    if name.partition(".")[0] not in PACKAGES:
        return module
    return next((old for old, new in MOVED.items() if new == name), name)


def install() -> None:
    """Make the wheel's copy of ``linearizability``, and old and alternative module paths, importable. Idempotent."""
    bundled = os.path.join(_HERE, "_bundled")
    if _IS_WHEEL and bundled not in sys.path:
        sys.path.append(bundled)  # last, so that a separately installed copy takes precedence

    # Ahead of the path finder and of pytest's hook, which would load a second copy of an aliased package's submodules.
    others = [finder for finder in sys.meta_path if type(finder).__module__ != __name__]
    sys.meta_path[:] = [_AliasFinder(), *others]


class _AliasFinder:
    """Import hook that maps old or alternative module paths to real modules, and fakes vanished parent packages."""

    def find_spec(self, fullname: str, path: object = None, target: object = None) -> "ModuleSpec | None":
        name = fullname.removeprefix("telegraft.")
        package = name.partition(".")[0]
        if package not in PACKAGES:
            return None
        old = next((old for old in MOVED if f"{name}.".startswith(f"{old}.")), None)
        real_name = _PREFIX + (MOVED[old] + name.removeprefix(old) if old else name)
        is_former_parent = any(old.startswith(f"{name}.") for old in MOVED) and not os.path.exists(
            os.path.join(_ROOT, *name.split("."), "__init__.py")
        )
        if (real_name == fullname and not is_former_parent) or (name == fullname and self._is_shadowed(package)):
            return None

        from importlib.machinery import ModuleSpec
        from importlib.util import find_spec

        if real_name == fullname:
            return ModuleSpec(fullname, None, is_package=True)
        real = find_spec(real_name)
        if real is None:
            return None
        loader: Any = _AliasLoader(real)
        alias = ModuleSpec(fullname, loader, origin=real.origin)
        alias.submodule_search_locations = real.submodule_search_locations
        return alias

    def _is_shadowed(self, package: str) -> bool:
        """Return whether this top-level name belongs to a module of the user or of another distribution."""
        if package not in sys.modules:
            return any(finder.find_spec(package, None) for finder in sys.meta_path if finder is not self)
        file = getattr(sys.modules[package], "__file__", None) or ""
        return os.path.realpath(file) != os.path.realpath(os.path.join(_ROOT, package, "__init__.py"))


class _AliasLoader:
    """Loads an alias by importing the real module."""

    def __init__(self, real: "ModuleSpec") -> None:
        self._real: Any = real

    def create_module(self, spec: "ModuleSpec") -> None:
        """Return None to get a placeholder module; returning the real one would overwrite its ``__spec__``."""

    def exec_module(self, placeholder: "ModuleType") -> None:
        __import__(self._real.name)
        sys.modules[placeholder.__name__] = sys.modules[self._real.name]

    def get_code(self, name: str) -> "CodeType | None":
        """Return the code of the real module, for ``python -m``."""
        code: CodeType | None = self._real.loader.get_code(self._real.name)
        return code
