"""Supervised node processes on this machine, with a proxy on every link and breakable disks and clocks."""
