"""The parts of the check ``crash_images``: the search, the history of an image, and the findings."""
