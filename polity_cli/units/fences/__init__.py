"""What lets another node start while the holder is silent."""
