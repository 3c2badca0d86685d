"""The build of the page into a folder of static files."""
