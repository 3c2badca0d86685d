"""``solvent demo``: scenarios that run on a local development chain."""
