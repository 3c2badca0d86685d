"""The column of a task's step scalars that a reader needs to count the training's steps."""

UPDATE_ENDS = "update.ends"
"""The column that is 1 where a run of the program applies the accumulated gradients, and else 0."""
