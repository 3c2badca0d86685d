"""Python that runs in the page's web worker."""
