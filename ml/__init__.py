"""Everything that computes a training: capture, kernels, proofs, replay, disputes, and the workers."""

from solvent.moved import install

install()
