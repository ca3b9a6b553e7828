"""Reads the entries of a node's log."""


def entries_after(node, index):
    """The schema versions of the commands in a node's log."""
    log = node.raft.driver.core.log
    return [entry.payload[0] for entry in log.slice(index + 1, log.last_index) if entry.payload]
