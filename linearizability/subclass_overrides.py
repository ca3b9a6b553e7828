"""Disables the inherited optimizations of a subclass that overrides a built-in model's ``init`` or ``step``.

Fast checks, online checks and monitors hard-code their model's rules and never call ``step``, so they are *invalidated*
for a subclass with other rules, such as a lossy queue. The hints ``about``, ``accesses``, ``leads_to`` and
``prepares`` are invalidated too. Partitioning by key or element is still inherited, because ``init`` and ``step`` work
on the state of one partition.

``reply_version`` and ``state_version`` are promises about one ``step``. They are invalidated even if a user wrote them.
"""

from collections.abc import Hashable, Iterable
from inspect import isroutine
from typing import Any

from linearizability.fast_check import FastCheck, Monitor, decided
from linearizability.history import Operation
from linearizability.model import Accessed, Model

VERSION_HOOKS = ("reply_version", "state_version")

_BUILT_IN_METHODS: set[object] = set()

_WRAPPER_METHODS: set[object] = set()
"""The built-in methods that call the same method of a wrapped ``model``, which may be a user's."""


def built_in[Class: type](cls: Class) -> Class:
    """Class decorator: mark the methods of ``cls`` as built-in, which means they assume its ``init`` and ``step``."""
    _BUILT_IN_METHODS.update(filter(callable, vars(cls).values()))
    return cls


def built_in_wrapper[Class: type](cls: Class) -> Class:
    """Class decorator: mark all methods as built-in except ``partition``, which may forward to a user's model."""
    methods = [method for name, method in vars(cls).items() if callable(method) and name != "partition"]
    _BUILT_IN_METHODS.update(methods)
    _WRAPPER_METHODS.update(methods)
    return cls


def overrides_step(model: Model[Any]) -> bool:
    """Return whether the model's ``step`` is not a built-in one."""
    return type(model).step not in _BUILT_IN_METHODS


def overrides_rules(model: Model[Any]) -> bool:
    """Return whether the model's ``init`` or ``step`` is not a built-in one."""
    return overrides_step(model) or type(model).init not in _BUILT_IN_METHODS


def is_invalidated(model: Model[Any], method: object) -> bool:
    """Return whether ``method`` is built-in, but the model overrides rules that the method depends on."""
    is_other = overrides_step if getattr(method, "valid_for_any_init", False) else overrides_rules
    return method in _BUILT_IN_METHODS and is_other(model)


def valid_for_any_init[Method](method: Method) -> Method:
    """Mark a built-in method that stays correct when a subclass overrides ``init``."""
    vars(method)["valid_for_any_init"] = True
    return method


def is_valid_for_step(model: Model[Any], method: object) -> bool:
    """Return False if ``method`` (a hint such as ``leads_to``) is built-in but the model overrides ``step``."""
    return not (method in _BUILT_IN_METHODS and overrides_step(model))


def looks_ahead(model: Model[Any]) -> bool:
    """Return whether the search can prune with ``model.leads_to``: it is defined and valid for the model's ``step``."""
    method = type(model).leads_to
    if method is Model.leads_to or not is_valid_for_step(model, method):
        return False
    return method not in _WRAPPER_METHODS or looks_ahead(_wrapped(model))


def version_hooks(model: Model[Any]) -> list[str]:
    """Return those of the ``VERSION_HOOKS`` that the model defines for its present ``step``."""
    return [name for name in VERSION_HOOKS if _defines_for_step(model, name)]


def ignored_version_hooks(model: Model[Any]) -> list[str]:
    """Return those of the ``VERSION_HOOKS`` that a user has defined, but for a ``step`` that is now overridden."""
    return [name for name in VERSION_HOOKS if _defines(model, name) and not _defines_for_step(model, name)]


def _defines(model: Model[Any], name: str) -> bool:
    method = getattr(type(model), name, None)
    if not isroutine(method):
        return False
    return _defines(_wrapped(model), name) if method in _WRAPPER_METHODS else method is not getattr(Model, name)


def _defines_for_step(model: Model[Any], name: str) -> bool:
    method = getattr(model, name, None) if isroutine(getattr(type(model), name, None)) else None  # not a property
    function = getattr(method, "__func__", method)
    if not isroutine(method) or function is getattr(Model, name):
        return False
    if function in _WRAPPER_METHODS:
        return type(model).step in _WRAPPER_METHODS and _defines_for_step(_wrapped(model), name)

    # A mixin has no ``step`` of its own, so its promise is about that of the class that first combines it with one.
    owner = next(cls for cls in type(model).__mro__ if name in vars(cls))
    steps = [getattr(cls, "step", Model.step) for cls in reversed(type(model).__mro__) if owner in cls.__mro__]
    return owner is Model or next(step for step in steps if step is not Model.step) is type(model).step


def _wrapped(wrapper: Any) -> Model[Any]:
    inner: Model[Any] = wrapper.model
    return inner


def has_built_in_step(model: Model[Any]) -> bool:
    """Return whether the model's ``step`` is a built-in one that does not just forward to another model."""
    step = type(model).step
    return step in _BUILT_IN_METHODS and step not in _WRAPPER_METHODS


def has_built_in_states(model: Model[Any]) -> bool:
    """Return whether ``init`` and ``step`` are built-in, in the model and in any that it wraps."""
    if _is_own(model.init) or _is_own(model.step):
        return False
    wrapped = (getattr(model, "model", None), getattr(model, "_model", None))
    return all(has_built_in_states(inner) for inner in wrapped if isinstance(inner, Model))


def has_built_in_partition(model: Model[Any]) -> bool:
    """Return whether the model's ``partition`` is a built-in one."""
    return type(model).partition in _BUILT_IN_METHODS


def built_in_name(model: Model[Any]) -> str:
    """Return the name of the built-in model inside any wrappers, or "" if a user's class has changed its rules."""
    if overrides_rules(model):
        return ""
    if type(model).init in _WRAPPER_METHODS:
        return built_in_name(_wrapped(model))
    return model.name if has_built_in_partition(model) else ""


def own_methods(model: Model[Any], names: Iterable[str]) -> list[str]:
    """Return those of ``names`` that a user has implemented, in the model or in one that it wraps."""
    layers = [model]
    while isinstance(inner := getattr(layers[-1], "model", None), Model) and inner not in layers:
        layers.append(inner)
    return [name for name in names if any(_is_own(getattr(layer, name)) for layer in layers)]


def _is_own(method: object) -> bool:
    if getattr(method, "__func__", None) in _BUILT_IN_METHODS:
        return False
    package, *path = (getattr(method, "__module__", None) or "").split(".")
    return package != "linearizability" or "tests" in path


def fast_whole_of(model: Model[Any]) -> FastCheck:
    """Return ``model.fast_whole``, or a check that never decides if a subclass overrode ``init`` or ``step``."""
    if is_invalidated(model, type(model).fast_whole):
        return lambda operations, tick: None
    return lambda operations, tick: decided(model.fast_whole(operations, tick))


def online_of(model: Model[Any]) -> Monitor | None:
    """Return the model's incremental checker; None if it has none or a subclass overrode the rules behind it."""
    return None if is_invalidated(model, type(model).online) else model.online()


def about_of(model: Model[Any], operation: Operation) -> tuple[Hashable, int] | None:
    """Return ``model.about(operation)``; None if the model inherits that method but overrides the rules behind it."""
    return None if is_invalidated(model, type(model).about) else model.about(operation)


def accesses_of(model: Model[Any], operation: Operation) -> Accessed | None:
    """Return ``model.accesses(operation)``; None if a subclass overrode the rules behind it."""
    return None if is_invalidated(model, type(model).accesses) else model.accesses(operation)


def monitor_of(model: Model[Any]) -> Monitor | None:
    """Return a new violation monitor for the model; None if it has none or a subclass overrode the rules behind it."""
    return None if is_invalidated(model, type(model).new_monitor) else model.new_monitor()
