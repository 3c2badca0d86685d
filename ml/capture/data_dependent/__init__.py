"""Static graphs for code whose branches or shapes depend on tensor values."""
