"""Virtual time, processes and TCP for any trio program. Imports nothing of the system under test."""
