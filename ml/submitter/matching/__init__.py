"""Which workers could take a task, at what price and speed, and the chance that they catch a false segment."""
