"""An encoded message for the tests of the exchange."""

from polity_cli.core.consensus import messages as m
from polity_cli.core.wire import codec

READ = codec.encode(m.Read(b"attempt1", b"polity-1", 1, "job"))
