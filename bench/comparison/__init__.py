"""Benchmarks that compare Solvent with plain proof-of-learning, replication and Ethereum."""
