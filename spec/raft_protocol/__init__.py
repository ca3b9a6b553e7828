"""Raft with joint consensus and ReadIndex as an abstract protocol, with a proof of its safety for any cluster size.

``telegraft.spec.raft`` has messages, indexes and pending writes. This protocol keeps only what safety depends on. It is
ordinary Python with two uses: ``telegraft model prove`` translates it for a solver, and the refinement check runs it
beside ``telegraft.spec.raft``. Read the modules in this order:

    values        terms, logs and majorities, and the axioms that the solver assumes about them
    state         the variables, and the predicates defined on them
    actions       the steps, each with its guards
    theorems      the safety properties
    invariants    what every step preserves
    lemmas        the argument from the invariants to the theorems

A *server* is a pair of a node id and an incarnation, so its disk never loses anything. When a node forgets, one server
stops for good and another starts empty. The new one reaches the term and the log that it inherits by ``advance_term``
and ``accept``, like any slow follower.

``notation`` describes the subset of Python that they are written in.
"""
