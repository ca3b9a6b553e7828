"""The built-in models can still be imported from the modules of earlier releases."""

from importlib import import_module

import pytest

from linearizability.models import BUILT_IN


@pytest.mark.parametrize(
    ("module", "name", "model"),
    [
        ("cas_register", "CasRegister", "cas-register"),
        ("collection", "Collection", "queue"),
        ("lease", "ExpiringLease", "lease"),
        ("map", "Map", "map"),
        ("mutex", "Mutex", "mutex"),
        ("ranked_queue", "PriorityQueue", "priority-queue"),
        ("whole_kv", "WholeKeyValue", "kv-whole"),
    ],
)
def test_a_model_is_importable_from_its_old_module(module, name, model):
    assert isinstance(BUILT_IN[model](), getattr(import_module(f"linearizability.models.{module}"), name))
