"""`polity service`: systemd units that run only while their node holds a role."""
