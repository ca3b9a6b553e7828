"""The scripted day: a year of operator tasks, applied to one cluster in minutes under constant load."""
