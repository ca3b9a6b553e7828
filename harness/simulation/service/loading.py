"""Loads the ``Service`` that a plan names: ``FILE``, ``FILE:NAME`` or ``BUILT_IN``."""

import inspect
import io
import pickle
from annotationlib import Format
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from linearizability.models import BUILT_IN as BUILT_IN_MODELS
from linearizability.models import OTHER_GUARANTEES, find, stable_name
from telegraft.harness.saved_runs.wrappers import import_file, read_wrapper, restore_import_path
from telegraft.harness.simulation.service.attributes import variables_of
from telegraft.harness.simulation.service.definition import Service
from telegraft.harness.simulation.service.diagnosis import ServiceUnusable, described
from telegraft.impl.embedded.machine import DIGEST_ADVICE, has_digest
lazy from telegraft.harness.simulation.service.built_in import SERVICE

BUILT_IN = "built-in"


def split_reference(reference: str) -> tuple[str, str]:
    """Return the file and the name in a reference to a service. Either may be empty."""
    if reference == BUILT_IN:
        return "", ""
    file, colon, name = reference.rpartition(":")
    return (file, name) if colon and name.isidentifier() else (reference, "")


def load_service(reference: str) -> Service:
    """Run the file of a service, and return the service. Raises ``ServiceUnusable``."""
    if reference == BUILT_IN:
        return SERVICE

    file, name = split_reference(reference)
    with blaming(f"{file} cannot be loaded"):
        variables = _variables_of(file)

    services = {key: value for key, value in variables.items() if isinstance(value, Service)}
    if not services:
        raise ServiceUnusable(f"{file} has no `service = Service(...)`; see `telegraft manual embedding/simulation`")
    if not name and len(services) == 1:
        (name,) = services
    if name not in services:
        raise ServiceUnusable(f"choose a service as {file}:NAME, where NAME is one of {', '.join(services)}")

    service = services[name]
    _check_machine(service.machine)
    if service.upgrade is not None:
        _check_machine(service.upgrade)
    return service


def _variables_of(file: str) -> dict[str, Any]:
    wrapper = read_wrapper(Path(file))
    if wrapper is None:
        return variables_of(import_file(file, f"_service_{Path(file).stem.replace('.', '_')}"))

    restore_import_path(wrapper)
    module = import_file(wrapper.file, wrapper.module)
    if wrapper.pickled:
        return {"service": _Unpickler(io.BytesIO(wrapper.pickled)).load()}
    return {"service": getattr(module, wrapper.variable)}


class _Unpickler(pickle.Unpickler):
    """Finds our classes by their names alone, because a saved run outlives the modules that define them."""

    def find_class(self, module: str, name: str) -> Any:
        if name == Service.__name__ and module.removeprefix("telegraft.").startswith("harness.simulation."):
            return Service
        if (model := stable_name(f"{module}:{name}")) in (*BUILT_IN_MODELS, *OTHER_GUARANTEES):
            return type(find(model))
        return super().find_class(model.rpartition(":")[0] or module, name)


@contextmanager
def blaming(problem: str) -> Iterator[None]:
    """Turn an exception of the user's code into ``ServiceUnusable``."""
    try:
        yield
    except (Exception, SystemExit) as error:
        raise ServiceUnusable(f"{problem}: {described(error)}") from None


def _check_machine(factory: Callable[[], Any]) -> None:
    with blaming("the state machine cannot be created without arguments"):
        machine = factory()
        other = factory()

    for name, counts in (("apply", (1, 2)), ("query", (1,)), ("snapshot", (0,)), ("restore", (1,))):
        method = getattr(machine, name, None)
        if not callable(method) or inspect.iscoroutinefunction(method):
            raise ServiceUnusable(f"{type(machine).__name__} needs a synchronous method {name}()")
        if not any(_takes(method, count) for count in counts):
            expected = " or ".join(map(str, counts))
            raise ServiceUnusable(f"{type(machine).__name__}.{name}() must have {expected} parameters besides self")
    if not has_digest(machine) or not _takes(machine.state_digest, 0):
        raise ServiceUnusable(f"{type(machine).__name__} needs a synchronous method state_digest(). {DIGEST_ADVICE}")
    if machine is other:
        raise ServiceUnusable("each node needs its own state machine, but the function returns the same object twice")


def _takes(method: Callable[..., object], count: int) -> bool:
    try:
        inspect.signature(method, annotation_format=Format.FORWARDREF).bind(*[None] * count)
    except TypeError:
        return False
    except ValueError:
        pass  # a compiled method has no signature
    return True
