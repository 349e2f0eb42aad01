"""The fixtures that the tests of this folder share."""

from __future__ import annotations

from tests.run.watchdogs import start as start
