"""Downloads from untrusted URLs, and the policy that says which URLs may be followed."""
