"""The commands that format, validate and run one node. Start at ``startup``, which leads to ``node_process``."""
