"""Exact sampling from an unmodified Transformers model, for trainings on the model's own completions.

`solvent.ml.rollouts.sampler` draws the completions. A training step scores them with `solvent.ml.rollouts.scoring`,
which gives the same logits bit for bit, and so can repeat each draw. Start reading there.
"""
