"""What commands share: options, the invocation, signals, and output."""
