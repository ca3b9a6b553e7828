"""The links between the nodes and to their clients, which faults can cut and delay."""
