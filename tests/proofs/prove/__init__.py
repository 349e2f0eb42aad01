"""`scripts/prove`: checks the protocol in every way there is, and that these checks find planted bugs."""
