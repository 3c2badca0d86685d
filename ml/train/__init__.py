"""Training and evaluating, on any backend. Start at `stages` and `evaluation`."""
