"""The parts of `solvent.train`: from the user's objects to a run that is paid once, and back."""
