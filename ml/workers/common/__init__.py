"""Code that all worker roles share: the chain connection, files, resource limits and jobs."""
