"""Supervised node processes, with a proxy on every link and breakable disks and clocks. Start at ``node``."""
