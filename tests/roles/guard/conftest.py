"""The fixture of the guard."""

from tests.support.guards import place as place
