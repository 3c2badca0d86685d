"""The records of what was submitted and paid: a run's journal and budget, and the names of tasks."""
