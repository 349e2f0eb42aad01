"""The fixtures that the tests of this folder share."""

from __future__ import annotations

from tests.transport.agents import fast as fast
