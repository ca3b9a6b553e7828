"""Contracts: symbolic execution shows that the implementation and the specification compute the same results.

A contract is a predicate over a few integers and booleans, bounded by ``pre:`` lines in its docstring and followed by
``post: _`` (PEP 316). CrossHair follows every path and asks a solver whether any input makes the predicate false. The
contracts are grouped into modules by topic, which ``contract.MODULES`` lists.

Three checks guard against wrong results: each contract must refute bugs injected into the code that it covers, each
counterexample is confirmed in plain Python, and an exploration that followed no path is *unknown*.
"""
