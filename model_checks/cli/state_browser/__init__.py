"""A local web UI for stepping through the states of a specification."""
