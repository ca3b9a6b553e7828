"""Models transactions on lists or registers, and checks them against an isolation level.

The models are ``list_append``, ``multi_register`` (strict serializability), ``register_transactions`` (any level) and
``sequential_registers``. ``isolation`` gives the verdict at a level, and ``levels`` says which level forbids what.
``list_inference`` and ``register_inference`` find the anomalies that need no cycle, and the dependencies between
transactions. ``dependency_graph`` looks for cycles among those.
"""
