"""Contracts: symbolic execution shows that specification and core compute the same.

Theory of operation
-------------------
Random tests try values; a contract is tried on *all* values within stated bounds. It is a function of a few integers
and truth values that returns True, with ``pre:`` lines that bound them and the line ``post: _`` in its docstring (PEP
316). CrossHair executes it with symbols in the place of numbers, follows every branch that the numbers could take, and
asks a solver at each whether any could make the function return False. It ends when all paths are followed, or with a
counterexample.

    contract          what a contract is; the decorator that makes one
    (gallery)         ``model_checks.mutants`` plants bugs in functions, and removes them
    analysis          one exploration with CrossHair: the only module that imports it
    worker, run       each exploration in a process of its own, with a budget; the verdicts
    table             the output of ``telegraft model contracts``
    catalogue         all contracts, from the modules named after their topics

Three things guard against wrong results. Each contract comes with planted bugs in the very code that it is about, and
must refute them. Each counterexample is tried again in plain Python before it is reported, since symbolic execution is
sometimes wrong. And an exploration that followed no path is *unknown*.
"""
