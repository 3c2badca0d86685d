"""What an outage would cost a worker, and how its owner avoids that."""
