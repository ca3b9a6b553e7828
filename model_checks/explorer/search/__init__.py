"""The searches of a transition system, and the checks of properties during them. Start at ``search_plan``."""
