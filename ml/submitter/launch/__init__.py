"""Creating and starting a `Run` within the user's cap on its cost."""
