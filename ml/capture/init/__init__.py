"""Initial weights: drawn from the task's seed, uploaded, or inherited from another task."""
