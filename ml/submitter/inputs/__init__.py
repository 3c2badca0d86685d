"""What a task starts from: its start state, its base model and its part of the schedule."""
