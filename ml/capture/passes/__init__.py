"""Transformations of a program or its model. `solvent.ml.capture.stages.passes` lists those of a program in order."""
