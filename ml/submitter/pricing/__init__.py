"""What a task costs and guarantees on today's market: workers, audits and deadlines. Start at `offer.py`."""
