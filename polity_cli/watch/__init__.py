"""`polity watch` and `Polity.watch`: report changes of roles to commands, webhooks and programs."""
