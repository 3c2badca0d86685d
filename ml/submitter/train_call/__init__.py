"""The network's side of `solvent.train`. Start at `backend`."""
