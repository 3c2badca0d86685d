"""TRL's ``GRPOTrainer`` and ``RLOOTrainer`` on a live training, with completions that every replay draws again.

TRL's own loop runs once, with its rewards, logs, evaluations, checkpoints and callbacks. Where it would generate, a
*round* samples exactly, lets TRL score the completions, and runs the exact steps on them. TRL's loss then gets the
log-probabilities that those steps have reported, and its optimizer gets their result.
"""
