"""The Python process that runs the user's code: its memory, threads, variables, source lines and child process."""
