"""The checks of a certified model that need its inputs: `inputs` and `formats` compare a task file, `retraining`
replays, and `scores` checks an evaluation's program and rows."""
