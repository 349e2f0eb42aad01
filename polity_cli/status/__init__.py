"""What runs where, and whether that is right: for the page, the metrics and `polity doctor`."""
