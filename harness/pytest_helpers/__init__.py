"""The functions with which a user's tests run a system under faults, or simulate a service. See ``assertions``."""
