"""The kinds of plan that seeds draw in turn. ``telegraft.harness.simulation.plans.draw`` has their order."""
