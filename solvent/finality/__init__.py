"""Finality proofs that do not grow with a network's age, for light clients and certificates.

A proof is a list of *steps*, each of which makes one block final. `steps` verifies them, including those that skip
validator sets. `history` reads what a node keeps, and `search` finds a short list in it.
"""
