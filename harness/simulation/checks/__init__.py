"""The checks that hold for any state machine. ``Simulation._observe_nodes`` creates them."""
