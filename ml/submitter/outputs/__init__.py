"""What a task delivers: downloading, verifying and saving its model."""
