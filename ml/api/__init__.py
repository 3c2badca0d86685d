"""`solvent.train` and `solvent.evaluate`: they check their arguments, and give `solvent.ml.train` a backend."""
