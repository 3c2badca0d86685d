"""The running worker of any role: its session with the chain, wake-ups, background jobs, monitoring and clean-up."""
