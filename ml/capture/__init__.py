"""Capture: the compiler from PyTorch code or model archives to the programs of a task."""
