"""Runs many seeds in parallel, and shrinks and reports the first failure. Start at ``campaign_verdict``.

These modules serve every kind of campaign. ``real`` has the campaigns on real processes, and ``track_record`` measures
what they find. Those of the simulator are in ``telegraft.harness.simulation.campaign``.
"""
