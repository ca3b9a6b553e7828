"""All contracts, in the order in which the specification speaks of their rules."""

from __future__ import annotations

from importlib import import_module

from model_checks.contracts.contract import Contract, contracts_of

ROOM = "model_checks.contracts"

MODULES = tuple(
    f"{ROOM}.{name}"
    for name in (
        "quorums",
        "elections",
        "logs",
        "replication",
        "durability",
        "commitment",
        "membership",
        "snapshots",
        "reads",
        "ids",
        "sessions",
        "pages",
        "frames",
    )
)


class NoSuchContract(LookupError):
    """No contract has this name; the message lists those that there are."""


def all_contracts(modules: tuple[str, ...] = MODULES) -> tuple[Contract, ...]:
    for module in modules:
        import_module(module)
    return tuple(contract for module in modules for contract in contracts_of(module))


def named(name: str, modules: tuple[str, ...] = MODULES) -> Contract:
    """Raises ``NoSuchContract``."""
    contracts = {contract.name: contract for contract in all_contracts(modules)}
    if name not in contracts:
        raise NoSuchContract(f"there is no contract {name!r}; there are {', '.join(contracts)}")
    return contracts[name]
