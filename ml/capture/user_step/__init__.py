"""The user's step in PyTorch: its objective, wrappers, weights, Python state and side effects, and its eager run."""
