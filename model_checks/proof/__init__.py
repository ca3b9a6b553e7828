"""The safety proof of ``spec/raft_protocol``, and the check that ``spec/raft`` refines that protocol."""
