"""What a worker reports to its operator: its log, counters, fines and status file."""
