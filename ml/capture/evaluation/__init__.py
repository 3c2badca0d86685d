"""Compiling an evaluation (`solvent.formats.evaluation_format`).

`rows` reads the data, and `column_order` arranges it like the training's. `choice` picks the output and the target by
`own_loss`, `binding` passes the other fields to the model, and `targets` fits the target to a scorer. `config` joins
these, and `task_files` calls it.

`programs` traces the step, and `lengths` further ones for short texts. `reference` computes the same in PyTorch, and
`compiler` checks and writes the bundle.
"""
