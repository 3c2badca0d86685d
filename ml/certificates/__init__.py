"""The checks of a certified model that need its inputs: `inputs` compares a task file, and `retraining` replays."""
