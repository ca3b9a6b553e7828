"""One fault-injection run, whatever it tests. Start at ``one_run``.

    one_run.py             the steps from the parameters to the report
    phases.py              ``Run``, which takes the steps that need the nodes
    fault_phase.py         the one among them that injects the faults
    conclusion.py          collects the findings
    system_under_test.py   what a run needs from a system: its nodes, clients and checks
    adapter/               that for ``--system``; ``harness/chat`` has it for the chat, a plug-in and the scripted day
    state.py               what the parts of a run share
    supervisor.py          turns errors and signals into an orderly end
    options.py             with ``run_setup.py``, turns the command line into parameters

The other modules measure the run and display it.
"""
