"""``solvent worker``: run a solver, verifier or whistleblower, and report its status and earnings."""
