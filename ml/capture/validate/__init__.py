"""Checks before anything is paid: the model, the samples, and a comparison of the program with PyTorch."""
