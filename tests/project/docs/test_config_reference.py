"""docs/reference/configuration.md has the keys that the program accepts."""

import re

import pytest

from polity_cli.core.config.settings import load
from polity_cli.errors import BadConfiguration
from tests.project.docs.command_lines import ROOT
from tests.project.docs.config_reference import TABLES, document


def test_the_page_is_up_to_date():
    message = "run `python -m tests.project.docs.config_reference > docs/reference/configuration.md`"
    assert (ROOT / "docs/reference/configuration.md").read_text() == document(), message


@pytest.mark.parametrize("name", TABLES)
def test_a_table_has_the_keys_that_the_error_for_a_typo_lists(name, tmp_path):
    (file := tmp_path / "polity.toml").write_text(f"{name and f'[{name}]'}\ntypo = 1")
    with pytest.raises(BadConfiguration) as caught:
        load(config=str(file), environ={})
    hint = caught.value.hint
    listed = re.search(rf"\[{name}\]: ([^;]+)" if name else r": ([^;]+)", hint)
    assert set(listed[1].split(", ") if listed else re.findall(r"(\w+) = ", hint)) == set(TABLES[name][2])
    if not name:
        assert {"", *re.findall(r"\[(.+?)\]", hint)} == set(TABLES)
