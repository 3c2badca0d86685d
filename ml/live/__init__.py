"""A training whose batches arrive while it runs, and which ends as an ordinary task. Start at `interface`."""
