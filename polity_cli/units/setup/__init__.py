"""What the commands of `polity service` do on their own node."""
