"""The checks of what a run assumes about the user's set-up, such as that faults reach the nodes."""
