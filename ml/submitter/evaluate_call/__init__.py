"""The parts of `solvent.evaluate`. `stages` shows the way, `runs` pays once, and `score_folder` certifies."""
