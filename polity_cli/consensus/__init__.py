"""The rules of the protocol, as pure functions: no clock, no randomness, no input or output."""
