"""Text from and to users: reading their files and block hashes, and printing lines, times and warnings."""
