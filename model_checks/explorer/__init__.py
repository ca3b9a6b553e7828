"""Explicit-state model checker: visits every reachable state of a specification within its bounds.

Start at ``explore``. It compiles a specification with ``transitions``, runs a ``search`` on the result, and has
``audit`` look for mistakes in the model. ``notation`` writes states and actions as text.
"""
