"""The scripted day: the work of operators in a year, done to one cluster in minutes, under constant load.

``script`` lists the phases, ``run`` carries them out, and the verdict is made as for every run of the harness: by the
chat checker, on everything that every client was told.
"""
