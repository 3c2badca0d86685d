"""Benchmarks of node and network throughput, sync, upgrades and recovery."""
