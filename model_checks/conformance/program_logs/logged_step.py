"""One line of a program's log, and how it denotes an action of the model."""

import json
from collections.abc import Collection, Iterator, Mapping
from itertools import repeat
from typing import Any, NamedTuple

from telegraft.model_checks.conformance.program_logs.values import (
    ANY,
    Unnamed,
    class_key,
    converted,
    matches,
    matches_fields,
    names_other_class,
    resolve,
)
from telegraft.model_checks.explorer.notation import (
    action_name,
    action_parameters,
    defaults_of,
    fields_of,
    standard_fields_of,
    with_parameters,
)


class LoggedStep(NamedTuple):
    """A line of a log. Its values are as the program wrote them."""

    line: int
    action: str  # as written
    name: str
    positional: tuple[Any, ...]
    named: Mapping[str, Any]
    state: Any  # ``ANY`` if the line has none
    others: Mapping[str, Any]  # the remaining keys, of which some may be arguments
    has_empty_state: bool = False  # ``{}``, which fits any state
    part_key: str | None = None  # the key of ``named`` by which the log is split

    def denotes(self, action: Any, unnamed: list[Unnamed] | None = None) -> bool:
        """Return whether the arguments are those of an action, whatever its name. ``matches`` explains ``unnamed``."""
        named = self._named_for(action)
        if type(action) is tuple and not named:  # without fields, only the positions can bind
            values = action_parameters(action).values()
            return len(values) == len(self.positional) and all(map(matches, self.positional, values, repeat(unnamed)))
        if named and names_other_class(named, type(action), declared_fields(action)):
            return False
        has_arguments = self.positional or named or self.arguments_among_others(action)
        if not has_arguments and standard_fields_of(action) is None and fields_of(action):
            return True  # before 0.9, a log could give no arguments for such a record
        return any(matches_fields(given, parameters, unnamed) for given, parameters in self.bindings(action))

    def unnamed_in(self, action: Any, state: Any, shared_names: Collection[str]) -> Iterator[Unnamed]:
        """Yield the records that this line has matched as a whole, without naming their class."""
        if self.has_empty_state and fields_of(state) == {}:
            yield Unnamed(type(state), frozenset())

        # An action's name usually tells its class, but that of both ``Create(name="a")`` and ``Delete(name="a")`` is a.
        kind = type(action).__qualname__
        fields = None if action_name(action) == kind and kind not in shared_names else fields_of(action)
        if fields is not None and (name := self.named.get(class_key(fields))) != ANY:
            yield Unnamed(type(action), frozenset(fields), name=name)

    def bindings(self, action: Any) -> Iterator[tuple[dict[str, Any], Mapping[str, Any]]]:
        """Yield each way to assign the arguments to the parameters of an action, together with those parameters.

        A counterexample omits defaults and spreads a tuple of arguments, while a program may log every field.
        """
        printed = action_parameters(action)
        named = {**self._named_for(action), **self.arguments_among_others(action)}
        declared = declared_fields(action)
        named.pop(class_key(declared), None)

        # A list of arguments, unlike a printed action, cannot skip a default before them.
        places = zip(self.positional, printed, declared, strict=False)
        skips_default = "(" not in self.action and any(name != field and name in declared for _, name, field in places)
        if not skips_default and (given := self._bind(printed, named, {})) is not None:
            yield given, printed
        if declared and (given := self._bind(declared, named, defaults_of(type(action)))) is not None:
            yield given, declared

    def arguments_among_others(self, action: Any) -> dict[str, Any]:
        """Return the arguments that stand beside ``action``, where structured loggers put them."""
        if self.positional or not self.others or self._named_for(action):
            return {}
        declared = declared_fields(action)
        return {key: self.others[key] for key in self.others if resolve(key, declared)} if declared else {}

    def _named_for(self, action: Any) -> Mapping[str, Any]:
        """Return the named arguments. The name of the part is one only if the action has that parameter."""
        if self.part_key is None or resolve(self.part_key, declared_fields(action)) is not None:
            return self.named
        return {key: self.named[key] for key in self.named if key != self.part_key}

    def _bind(
        self, parameters: Mapping[str, Any], named: Mapping[str, Any], defaults: Mapping[str, Any]
    ) -> dict[str, Any] | None:
        if len(self.positional) > len(parameters):
            return None
        given = dict(zip(parameters, self.positional, strict=False))
        for key, value in named.items():
            name = resolve(key, parameters)
            if name is None or name in given:
                return None
            given[name] = value

        for name in parameters.keys() - given.keys():
            if name not in defaults:
                return None
            given[name] = defaults[name]
        return given

    def built_like(self, example: Any) -> Any:
        """Return the denoted action, built from another of the same name, or None if that fails."""
        for given, parameters in self.bindings(example):
            try:
                if parameters.keys() == declared_fields(example).keys():
                    action = converted(given, example)
                else:
                    action = with_parameters(example, [converted(given[key], old) for key, old in parameters.items()])
            except Exception:  # the model's classes may refuse the values in any way
                continue
            if self.denotes(action):
                return action
        return None

    def text(self) -> str:
        """Format the step as it was logged."""
        if self.action != self.name or not (self.positional or self.named):
            return self.action
        arguments = [*map(json_text, self.positional), *(f"{key}={json_text(v)}" for key, v in self.named.items())]
        return f"{self.name}({', '.join(arguments)})"


def json_text(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)


def declared_fields(action: Any) -> dict[str, Any]:
    return {name: value for name, value in (fields_of(action) or {}).items() if name != "name"}


def logged_arguments(action: Any) -> dict[str, Any] | list[Any]:
    """Return the values that a saved run has as the ``args`` of an action."""
    return declared_fields(action) or list(action_parameters(action).values())
