"""The simulated machines and their supervisor, and the types of a plan and its outcome. Start with ``machines.py``."""
