"""The machine-learning side of Solvent: capture, kernels, proofs, replay, disputes and workers."""
