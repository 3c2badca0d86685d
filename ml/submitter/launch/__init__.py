"""Creating and starting a `Run` within the user's budget."""
