"""The user's step in PyTorch: its objective, wrappers, devices, modes and side effects, and its eager run."""
