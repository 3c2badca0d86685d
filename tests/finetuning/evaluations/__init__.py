"""Seeded random evaluations. `cases` builds and scores them without Solvent, and `outcomes` compares."""
