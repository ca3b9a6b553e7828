"""Simulates whole clusters deterministically: production nodes on simulated machines, disks and networks.

A seed draws a *plan*, and ``plans/run.py`` runs it. Start reading there, and continue in ``chat/simulation.py`` or
``service/simulation.py``. Each part imports only those below it:

``campaign``
    Runs many seeds, and shrinks, replays and reports their failures.
``plans``
    Draws, validates and runs one plan of either application, and lists the events that a campaign requires.
``themes``
    Defines the kinds of plan that seeds draw.
``chat`` and ``service``
    The two applications, each with its nodes, clients, operator and checks. Neither imports the other.
``simulation.py`` and ``nemesis.py``
    Their base classes. From here down, nothing imports the chat.
``checks``
    The checks of Raft, storage and membership.
``faults``
    The faults of networks, processes and disks.
``cluster``
    The machines and their supervisor, and the types of a plan and its outcome.
``disk.py``, ``failing_disk.py`` and ``call_sites.py``
    The simulated disk, and the choice of the calls that fail.
``code_coverage.py``, ``code_blocks.py`` and ``retired.py``
    The code that a run reaches, and the names that only older plans have.
``runtime``
    Virtual time, processes and TCP for any trio program.
"""
