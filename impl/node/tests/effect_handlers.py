"""Handlers for a driver that runs without a node."""

from telegraft.impl.node.replication.driver import EffectHandlers


def handlers(**some):
    """Return these handlers, and others that do nothing."""
    some = {"accepts": lambda _: True, "check_node": None, **some}
    return EffectHandlers(**{name: some.get(name, lambda *_: None) for name in EffectHandlers.__dataclass_fields__})
