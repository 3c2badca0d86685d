"""The exploit search: coalitions play against the shipped workers, and a judge looks for unearned gains."""
