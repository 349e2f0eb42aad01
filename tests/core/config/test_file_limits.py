"""Configuration files that would crash or stall the TOML parser."""

import pytest

from polity_cli.core.config.file import MAX_BYTES, read_config
from polity_cli.core.config.settings import load
from polity_cli.errors import BadConfiguration

TOO_DEEP = {
    "arrays": "a = " + "[" * 5000 + "]" * 5000,
    "tables": "a = " + "{a = " * 5000 + "1" + "}" * 5000,
    "key": "a." * 50_000 + "a = 1",
    "quoted key": '"=" . ' * 50_000 + "a = 1",
    "header": "[" + "a." * 50_000 + "a]",
    "between strings": "a = " + '["]", ' * 5000,
}


def read(folder, text):
    (folder / "polity.toml").write_text(f"[roles.web]\n{text}\n")
    return read_config(str(folder / "polity.toml")).tables["roles"]["web"]


@pytest.mark.parametrize("kind", TOO_DEEP)
def test_deep_nesting_is_refused(tmp_path, kind):
    with pytest.raises(BadConfiguration, match="nested too deeply"):
        read(tmp_path, TOO_DEEP[kind])


def test_a_long_list_of_addresses_is_not_too_deep(tmp_path):
    addresses = " ".join(f"10.0.0.{number}" for number in range(100))
    assert read(tmp_path, f"a = '{addresses}'") == {"a": addresses}


def test_an_endless_file_is_refused():
    with pytest.raises(BadConfiguration, match="/dev/zero: it is larger than the limit of 1 MiB"):
        read_config("/dev/zero")


def test_the_size_limit_is_exact(tmp_path):
    room = MAX_BYTES - len("[roles.web]\n\n")
    assert read(tmp_path, "#" * room) == {}
    with pytest.raises(BadConfiguration, match="larger than the limit"):
        read(tmp_path, "#" * (room + 1))


@pytest.mark.parametrize("prefix", ["", "0x"])
def test_a_huge_number_is_a_configuration_error(tmp_path, prefix):
    with pytest.raises(BadConfiguration, match="number that is too long"):
        read(tmp_path, f"priority = {prefix}" + "1" * 5000)


BLANK = " " * 300_000


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        pytest.param(f'{BLANK}\nlog_levl = "info"', "line 2, there is an unknown setting", id="blank"),
        pytest.param(f"[{BLANK}voters{BLANK}]\ntypo{BLANK}= 1", "line 2, there is an unknown", id="header"),
        pytest.param(f"zone = '''\n[{BLANK}\n'''\ntypo = 1", "line 4, there is an unknown", id="string"),
        pytest.param(f"zone ={BLANK}!", "not valid TOML", id="syntax"),
        pytest.param(f'[voters]\ntend_every_s = "{"1" * 300_000}!"', "line 2, voters.tend", id="duration"),
        pytest.param(
            "".join(f"[roles.r{n}]\ntakeover_delay = 1\n" for n in range(20_000)) + "typo = 1",
            "line 40001, there is an unknown setting",
            id="tables",
        ),
    ],
)
def test_a_mistake_in_a_large_file_is_reported_without_hanging(tmp_path, text, expected):
    (path := tmp_path / "polity.toml").write_text(text)
    with pytest.raises(BadConfiguration, match=expected):
        load(config=str(path), environ={})
