"""Models of the market's incentives: payoffs, best responses and validators' pay."""
