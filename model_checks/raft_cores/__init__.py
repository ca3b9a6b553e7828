"""Simulates clusters of bare Raft cores, without nodes, storage or HTTP, and checks their invariants.

Start with ``world``, a cluster in which the caller chooses every step. It is built from ``member``, ``invariants`` and
``actions``. The ``campaigns`` choose the steps at random, and ``contract`` checks each core against its own inputs.

Two commands run the campaigns, with the options in ``cli``. The second also compares each step with the specification::

    python -m telegraft.model_checks.raft_cores SEED
    python -m telegraft.model_checks.raft_cores.lockstep SEED
"""
