"""Simulates the chat: its nodes, clients and operator. Start with ``simulation.py``."""
