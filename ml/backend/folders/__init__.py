"""What both backends need to write a certified folder."""
