"""The "scripted day": a test that applies a year's worth of operator tasks to one cluster in minutes, under load."""
