"""Checks the form of the attributes of an adapter and its workload, before a run depends on them."""

import os
from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple

from telegraft.harness.params.base import MAX_OPERATION_TIMEOUT_S
from telegraft.harness.systems.system import Capabilities


class Form(NamedTuple):
    description: str
    accepts: Callable[[Any], object]


def _is_strings(value: object) -> bool:
    return isinstance(value, Collection) and not isinstance(value, str) and all(isinstance(one, str) for one in value)


def _is_seconds(value: object) -> bool:
    return isinstance(value, int | float) and value >= 0


def _is_range(value: object) -> bool:
    return isinstance(value, tuple | list) and len(value) == 2 and all(map(_is_seconds, value)) and value[0] <= value[1]


def _is_relative_patterns(value: Any) -> bool:
    return _is_strings(value) and all(pattern and not os.path.isabs(pattern) for pattern in value)


NAMES = Form("a tuple of names", _is_strings)
SECONDS = Form("a number of seconds", _is_seconds)
DICTIONARY = Form("a dictionary", lambda value: isinstance(value, Mapping) and _is_strings(value))

OF_CLASS = {
    "models": Form("a tuple of names", lambda value: isinstance(value, tuple | list) and value and _is_strings(value)),
    "faults": Form("a tuple", lambda value: isinstance(value, tuple | list)),
    "udp_ports": NAMES,
    "data_files": Form("a tuple of relative patterns", _is_relative_patterns),
    "scratch_files": Form("a tuple of patterns", _is_strings),
    "options": Form("a dictionary", lambda value: value in ((), []) or DICTIONARY.accepts(value)),
    "option_ranges": DICTIONARY,
    "campaign_option_ranges": DICTIONARY,
    "fault_s": Form("(shortest, longest) in seconds", _is_range),
    "own_network": Form("True or False", lambda value: value in (True, False)),
    "has_leader": Form("True or False", lambda value: value in (True, False)),
    "max_value_bytes": Form("a number of bytes", lambda value: isinstance(value, int) and value >= 0),
    "operation_timeout_s": Form(
        f"a positive number of seconds, at most {MAX_OPERATION_TIMEOUT_S:g}",
        lambda value: _is_seconds(value) and 0 < value <= MAX_OPERATION_TIMEOUT_S,
    ),
    "capabilities": Form("an instance of Capabilities", lambda value: isinstance(value, Capabilities)),
}

OF_INSTANCE = {
    "name": Form("a string", lambda value: isinstance(value, str | None)),
    "ports": Form("a tuple of names", lambda value: value and _is_strings(value)),
    "uncut": NAMES,
    "patience_s": SECONDS,
}
"""These may also be properties, or be set by ``__init__``."""

OF_WORKLOAD = {
    "operations": NAMES,
    "reads": Form("a tuple of names", lambda value: isinstance(value, Collection)),
    "check_options": DICTIONARY,
    "settle_s": SECONDS,
}


def describe_wrong_attribute(owner: object, forms: Mapping[str, Form], role: str = "adapter") -> str:
    """Describe the first attribute that does not have its form, or return ""."""
    for name, form in forms.items():
        value = getattr(owner, name)
        if not form.accepts(value):
            lacks_comma = form.accepts((value,))
            hint = "; is a comma missing?" if lacks_comma else ""
            return f"`{name}` of the {role} must be {form.description}, not {value!r}{hint}"
    return ""
