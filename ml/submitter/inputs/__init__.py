"""What a task starts from: its compiled files, start state, base model and encryption keys."""
