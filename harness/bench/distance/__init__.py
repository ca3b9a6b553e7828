"""Compares Telegraft with etcd on links that have a round trip and a bandwidth."""
