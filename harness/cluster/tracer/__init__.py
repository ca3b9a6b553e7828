"""The process that traces a node's system calls, and its model of the disk. ``traced_disk`` starts and controls it."""
