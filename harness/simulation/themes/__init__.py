"""The kinds of plan that seeds draw in turn. ``harness.simulation.cluster.draw`` has their order."""
