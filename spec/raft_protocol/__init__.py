"""Raft with joint consensus and ReadIndex as an abstract protocol, with a proof of its safety for any cluster size.

``spec.raft`` has messages, indexes and pending writes. This protocol keeps only what safety depends on. It is ordinary
Python with two uses: ``telegraft model prove`` translates it for a solver, and the refinement check runs it beside
``spec.raft``. Read the modules in this order:

    values        terms, logs and majorities, and the axioms that the solver assumes about them
    state         the variables, and the predicates defined on them
    actions       the steps, each with its guards
    theorems      the safety properties
    invariants    what every step preserves
    lemmas        the argument from the invariants to the theorems

``notation`` describes the subset of Python that they are written in.
"""
