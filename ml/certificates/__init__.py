"""The checks of a certified model that need its inputs: `inputs` and `formats` compare a task file, and `retraining`
replays."""
