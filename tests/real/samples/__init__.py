"""Tests that install the files of `docs/samples/` as the manual says, and run them."""
