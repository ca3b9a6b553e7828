"""Client workloads for fault-injection runs of the chat, and their side checks."""
