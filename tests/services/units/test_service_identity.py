"""A service is identified by its role and current resources, not by the one it was named after."""

import json

import pytest

from polity_cli.services.units.managed_service import ManagedService
from tests.setup.paper_node import paper_node


@pytest.fixture
def node(tmp_path):
    with paper_node(tmp_path) as made:
        yield made


def add(node, *lines):
    for line in lines:
        node.add("service", "add", *line.split())


def services():
    return {
        service.stem: (service.definition().role, *service.definition().resources)
        for service in ManagedService.all()
    }


def removal(node, name):
    return json.loads(node.polity("service", "remove", name, "--dry-run", "--json")[1])


def test_a_services_only_address_can_be_replaced_and_then_reused(node):
    add(node, "--ip 192.0.2.1/24 --role front", "--ip 192.0.2.2/24 --role front --replace")
    assert removal(node, "192.0.2.1")["outcome"] == "not_tied"
    add(node, "--ip 192.0.2.1/24 --role back")
    assert services() == {"192.0.2.1": ("front", "192.0.2.2/24"), "192.0.2.1-2": ("back", "192.0.2.1/24")}


def test_a_dropped_unit_can_be_reused(node):
    add(node, "web cache --role shop", "web --role shop --drop cache")
    assert removal(node, "cache")["outcome"] == "not_tied"
    add(node, "cache", "cache")
    assert services() == {"cache": ("shop", "web.service"), "cache-2": ("cache", "cache.service")}
    found = removal(node, "cache")
    assert found["members"] == ["cache.service"]
    assert not [path for path in found["files"] if "web.service" in path or "@cache.service" in path]


def test_a_services_only_unit_can_be_replaced_with_drop(node):
    add(node, "old --role shop", "new --role shop --drop old")
    assert services() == {"old": ("shop", "new.service")}


@pytest.mark.parametrize(
    "line", ["other --role shop", "--ip 192.0.2.2 --role shop", "other --role front", "web --role front"]
)
def test_no_resource_is_replaced_by_accident(node, line):
    add(node, "web --role shop", "--ip 192.0.2.1 --role front")
    code, _, said = node.polity("service", "add", "--dry-run", *line.split())
    assert (code, "already" in said) == (2, True)


def test_an_ambiguous_name_removes_nothing(node):
    add(node, "web cache", "web --role cache --drop cache", "cache --role store")
    assert "a resource of another" in removal(node, "cache")["error"]
    assert removal(node, "cache.service")["members"] == ["cache.service"]
