"""Reports changes of holders to commands, webhooks and programs, for `polity watch` and `Polity.watch`."""
