"""What every fault-injection run needs: its options, its cluster, its monitors and its progress display.

Start at ``phases``. ``telegraft.harness.one_run`` puts the phases in order.
"""
