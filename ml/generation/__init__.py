"""Greedy generation for `solvent.ml.harness`: texts are drafted in PyTorch, and an evaluation confirms each token.

Start reading at `solvent.ml.generation.confirming.generate_texts`.
"""
