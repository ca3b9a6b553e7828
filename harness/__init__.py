"""Fault-injection tests, deterministic simulation and benchmarks of running clusters.

Start at ``run/one_run.py``, which shows a run from its options to its verdict. Each part imports only those below it:

    cli/              the commands, one in each file
    verify/           ``telegraft verify``: runs the project's own checks, and reports them together
    pytest_helpers/   runs and simulations as assertions in a user's tests
    bench/            ``telegraft bench``: benchmarks and their targets
    simulation/       whole clusters in one process, in virtual time
    chat/             Telegraft itself as a system under test
    campaign/         many seeds in parallel, and the shrinking of a failure
    run/              one run, whatever it tests: its options, its phases and its display
    crash_images/     starts nodes on the files that a crash would have left
    checks/           what a run observes besides the history's check against its model
    report/           the last screen of a run, and report.html
    systems/          the ``System`` interface, the built-in adapters, and services described in TOML
    saved_runs/       writes and loads run folders
    verdict/          violations, doubts and warnings, and the decision between valid, invalid and unknown
    workloads/        what the clients do, and the recorder of their history
    params/           the parameters of a run
    faults/           the types of fault, their schedule, and the nemesis that injects them
    cluster/          node processes, their proxies, disks and clocks
    http1.py          HTTP/1.1 on byte streams
    message.py        messages that keep their parts
    randomness.py     random streams derived from a seed
"""

# With the checkout on the import path, the folder's own name would load a second copy of every module.
if __name__ == "harness":
    raise ImportError("write telegraft.harness instead of harness, in imports and after `python -m`")
