"""The user's model and optimizer: describing and identifying them, and their seeds."""
