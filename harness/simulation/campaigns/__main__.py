from harness.simulation.campaigns import CAMPAIGNS
from harness.simulation.campaigns.command import main

main(CAMPAIGNS)
