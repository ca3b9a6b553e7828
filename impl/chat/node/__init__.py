"""The chat as an application of the generic node (``impl.node``)."""
