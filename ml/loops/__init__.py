"""`solvent.record`: certifying a user's own training loop while it runs. Start at `recording`.

PyTorch runs the whole loop. A `tape` notes the calls that lead to each loss, and a live training repeats every update
exactly. `edits` and `comparison` check that the loop did nothing else, and the exact state then replaces PyTorch's.
"""
