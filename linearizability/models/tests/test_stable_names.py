"""A class that a saved run has stored as ``MODULE:CLASS`` is still found after its module has moved."""

from pkgutil import resolve_name

import pytest

from linearizability.models import stable_name
from linearizability.models.transactions.levels import Level
from linearizability.models.transactions.register_transactions import RegisterTransactions
from linearizability.models.transactions.sequential_registers import SequentialRegisters


@pytest.mark.parametrize(
    ("module", "kind", "name"),
    [
        ("models.kv", "Map", "map"),
        ("models.bank_total", "BankTotal", "bank-total"),
        ("transactions.list_append", "ListAppend", "list-append"),
    ],
)
def test_a_stored_model_gets_its_name(module: str, kind: str, name: str) -> None:
    assert stable_name(f"linearizability.{module}:{kind}") == name


@pytest.mark.parametrize(
    ("module", "kind"),
    [
        ("models.register_transactions", RegisterTransactions),
        ("models.sequential_registers", SequentialRegisters),
        ("transactions.levels", Level),
    ],
)
def test_a_stored_class_without_a_name_gets_its_present_module(module: str, kind: type) -> None:
    assert resolve_name(stable_name(f"linearizability.{module}:{kind.__name__}")) is kind
