"""The checks that need the chat's state or its HTTP API. ``ChatSimulation`` creates most of them."""
