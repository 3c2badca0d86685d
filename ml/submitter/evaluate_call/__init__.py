"""The network's side of `solvent.evaluate`. Start at `evaluator`."""
