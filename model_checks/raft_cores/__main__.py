"""Runs campaigns with every core under its contract: ``python -m telegraft.model_checks.raft_cores SEED``."""

from telegraft.model_checks.raft_cores.campaigns.registry import CAMPAIGNS
from telegraft.model_checks.raft_cores.cli import main
from telegraft.model_checks.raft_cores.contract import ContractCore

if __name__ == "__main__":
    main(CAMPAIGNS, ContractCore)
