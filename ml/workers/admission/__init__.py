"""Whether a worker can afford a job, with its demands and disputes, and declining one that it cannot."""
