"""A task's terms, audits and cost on today's market. Start at `offer.py`."""
