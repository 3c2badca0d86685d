"""Front ends: each turns one way to describe a training into a `solvent.ml.capture.config.TrainingConfig`."""
