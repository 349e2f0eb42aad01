"""Configuration files that would crash or stall the TOML parser."""

import pytest

from polity_cli.core.config.file import MAX_DEPTH, read_config
from polity_cli.errors import BadConfiguration

TOO_DEEP = {
    "arrays": "a = " + "[" * 5000 + "]" * 5000,
    "tables": "a = " + "{a = " * 5000 + "1" + "}" * 5000,
    "key": "a." * 50_000 + "a = 1",
    "quoted key": '"=" . ' * 50_000 + "a = 1",
    "header": "[" + "a." * 50_000 + "a]",
    "between strings": "a = " + '["]", ' * 5000,
    "just above the limit": "a." * (MAX_DEPTH + 1) + "a = 1",
}


def read(folder, text):
    (folder / "polity.toml").write_text(f"[roles.web]\n{text}\n")
    return read_config(str(folder / "polity.toml")).tables["roles"]["web"]


@pytest.mark.parametrize("kind", TOO_DEEP)
def test_deep_nesting_is_refused_with_the_line_and_the_limit(tmp_path, kind):
    with pytest.raises(BadConfiguration, match="too deeply in line 2: the limit is 32"):
        read(tmp_path, TOO_DEEP[kind])


@pytest.mark.parametrize("quote", ['"', "'", '"' * 3, "'" * 3])
def test_strings_comments_and_decimal_points_do_not_count(tmp_path, quote):
    text = "[{." * 100
    table = read(tmp_path, f"a = {quote}{text}{quote} # {text}\nb = [{'1.5, ' * 100}]")
    assert table == {"a": text, "b": [1.5] * 100}


def test_a_huge_number_is_a_configuration_error(tmp_path):
    with pytest.raises(BadConfiguration, match="number that is too long"):
        read(tmp_path, "priority = " + "1" * 5000)
