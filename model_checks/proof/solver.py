"""Runs Z3 so that its answer depends only on the formulas and a seed."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import z3

from telegraft.model_checks.proof.translation import Formula

WORK_LIMIT = 3_000_000
"""In Z3's resource units, about a CPU second. With a time limit, the verdict would depend on the machine's load."""


class Answer(NamedTuple):
    """If neither field is set, the solver gave up."""

    is_unsatisfiable: bool = False
    model: Any = None


def solve(formulas: Sequence[Formula], seed: int = 0) -> Answer:
    context = z3.Context()  # in a shared one, the search would depend on earlier queries
    solver = z3.SimpleSolver(ctx=context)
    solver.set(rlimit=WORK_LIMIT, random_seed=seed, ctrl_c=False)  # Z3 would turn Ctrl-C into "unknown"
    solver.add(z3.And(*formulas).translate(context))

    result = solver.check()
    if result == z3.sat:
        return Answer(model=solver.model().translate(z3.main_ctx()))
    return Answer(is_unsatisfiable=result == z3.unsat)
