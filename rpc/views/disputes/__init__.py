"""Views of a dispute: its claim, its bisection down to one scalar operation, and its payments."""
