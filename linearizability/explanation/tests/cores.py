"""Helpers that verify the contradicting operations of a result."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from linearizability import UNKNOWN, Model, Operation, Outcome
from linearizability.tests.brute_force import explainable


def contradict_each_other(model: Model[Any], part: Sequence[Operation], core: Sequence[Operation]) -> bool:
    """By brute force: nothing explains the core, whether or not the rest took effect, with whatever replies."""
    held = {op.index for op in core}
    rest = [
        replace(op, output=UNKNOWN, outcome=Outcome.UNKNOWN)
        for op in part
        if op.index not in held and not model.only_reads(op.input, op.output)
    ]
    return not explainable(model, [*core, *rest])


def of_one_object(model: Model[Any]) -> Model[Any]:
    """The same model for operations that it has partitioned already."""
    sole = type("Sole", (type(model),), {"partition": Model.partition})()
    assert isinstance(sole, Model)
    return sole
