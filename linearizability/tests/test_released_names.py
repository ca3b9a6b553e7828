"""The modules and names of earlier releases keep working. ``public_surface.txt`` has their signatures."""

from dataclasses import replace
from importlib import import_module

import pytest

import linearizability
from linearizability import Operation, Verdict, check
from linearizability.models import BUILT_IN
from linearizability.tests.support import sequential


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


@pytest.mark.parametrize(("old", "new"), linearizability._MOVED.items())
def test_an_old_module_name_imports_the_same_module(old, new):
    module = import_module(f"linearizability.{old}")
    assert module is import_module(f"linearizability.{new}")
    assert module.__spec__.name == f"linearizability.{new}"


def test_the_wrapper_named_in_a_released_error_message_works():
    from linearizability import wrapped

    result = check(wrapped.Copying(BUILT_IN["register"]()), sequential([("write", 1, None), ("read", None, 2)]))
    assert result.verdict is Verdict.INVALID


def test_claims_accept_looks():
    from linearizability.log.claims import NOT_TOLD, Append, Claims, Look, Presence

    op = Operation(0, 0, 0, 1, ("size", None), 1)
    claims = Claims(looks=[Look(op, 1, 1)])
    claims.looks.append(Presence(op, "a", False).look(3))
    assert claims == Claims([], [Look(op, 1, 1), Look(op, 0, 2, about="a")])
    assert replace(claims, looks=[]) == replace(claims, observations=[]) == Claims()
    claims.looks = []
    assert claims.observations == []
    assert Append(op, "a").position == NOT_TOLD


def test_a_monitor_may_have_its_contradiction_as_an_attribute_or_a_method():
    from linearizability.fast import Contradiction, Monitor, Online, poll

    found = Contradiction((), words="reason")

    class WithAttribute(Online):
        def __init__(self):
            self.contradiction = found

    class WithMethod(Monitor):
        def contradiction(self, tick):
            return found

    assert poll(WithAttribute(), lambda: None) is poll(WithMethod(), lambda: None) is found


def test_the_log_package_exports_its_anomalies():
    from linearizability.log import ANOMALIES

    assert "stale-read" in ANOMALIES
