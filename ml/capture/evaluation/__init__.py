"""Compiling an evaluation (`solvent.formats.evaluation_format`).

`rows` reads the data, `config` binds it to the model and chooses a scorer, and `task_files` does both for a task file.
`programs` traces the step, `reference` computes the same in PyTorch, and `compiler` checks and writes the bundle.
"""
