"""Optimizers and learning-rate schedules as nodes and step scalars of a program."""
