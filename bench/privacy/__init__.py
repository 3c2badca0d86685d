"""Privacy benchmark: what third parties learn of a task's samples under each privacy option, and what it costs."""
