"""The backend that trains and evaluates in this process, with the bits of a chain's solver.

`backend` and `evaluator` implement the interface. Below them, `run` executes a compiled task without PyTorch.
"""
