"""Checks transactions on lists or registers against an isolation level.

``levels`` says which level forbids what. ``list_inference`` and ``register_inference`` find the anomalies that need no
cycle and the ``dependencies`` between transactions. ``graph`` decides whether those form a cycle, ``cycles`` finds and
names short ones, ``shortcuts`` shortens them, and ``examples`` explains them. Where the unknown order of writes
matters, ``version_order`` searches for one, and ``refutation`` explains why there is none, with ``case_analysis``.
``findings`` runs these steps, and ``isolation`` gives the verdict. The models are ``list_append`` and
``models.register_transactions``.
"""
