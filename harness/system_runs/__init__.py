"""Runs any ``System`` with a generic workload. Start at ``system_run``; ``check_list`` lists its checks."""
