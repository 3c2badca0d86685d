"""Benchmarks of exact training: its cost compared with PyTorch, and the cost of disputes."""
