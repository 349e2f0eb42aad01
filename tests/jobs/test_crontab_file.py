"""The crontab of `polity job apply` is read as Debian's cron reads it, or its faulty lines are named."""

import codecs
import shlex
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.crontab_file import MAX_BYTES, CrontabEntry, commands_in, parse

JOB = "# polity: job\n@daily true\n"


def only_entry(text):
    (entry,), errors = parse(text.encode())
    assert errors == []
    return entry


def errors_in(text):
    return [(line, f"{error}; {error.hint}") for line, error in parse(text.encode())[1]]


def test_an_entry_has_its_label_and_only_the_variables_above_it():
    text = "A=1\n# polity: one --reason 'a b'\n# Why.\nB=2\n\n0  3 * * mon a  b\n"
    text += "A=3\n#polity:two\n@daily c\nC=4\n"
    assert parse(text.encode()) == (
        [
            CrontabEntry(6, ("one", "--reason", "a b"), "0 3 * * mon", "a  b", {"A": "1", "B": "2"}),
            CrontabEntry(9, ("two",), "@daily", "c", {"A": "3", "B": "2"}),
        ],
        [],
    )


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("A = b c ", "b c"),
        ("A=$HOME/x # no comment", "$HOME/x # no comment"),
        ('A=""', ""),
        ("A=", ""),
        ("A=' b '", " b"),
        ("A=\"'b'\"", "b"),
        ("A=b'c' 50% \\%", "b'c' 50% \\%"),
    ],
)
def test_a_value_is_literal_apart_from_its_outer_quotes_and_blanks(line, value):
    assert only_entry(f"{line}\n{JOB}").variables == {"A": value}


@pytest.mark.parametrize(
    ("written", "passed"),
    [
        (r"date +\%F", "date +%F"),
        (r"a \\ \n \\\%", r"a \ \n \%"),
        ("A=1 b # c", "A=1 b # c"),
        ("tr -d '\r' \t", "tr -d '\r'"),
        ("echo a\\ ", "echo a\\ "),
    ],
)
def test_the_shell_gets_the_command_that_cron_would_pass(written, passed):
    assert only_entry(f"# polity: job\n* * * * * {written}\n").command == passed


@pytest.mark.parametrize(
    ("text", "line", "words"),
    [
        ("# polity: a\n@daily date +%F\n", 2, r"write \%"),
        ("# polity: a\n@daily echo \\\\%\n", 2, r"write \%"),
        ("# polity: a\n@reboot start\n", 2, "@reboot"),
        ("# polity: a\n0 3 * * *\n", 2, "five time fields"),
        ("# polity: a\n0 0 3 * * * six-fields\n", 2, "five time fields"),
        ("export A=1\n", 1, "without `export`"),
        ("A='secret\n", 1, "the value of A starts"),
        ('A="secret" # why\n', 1, "the value of A starts"),
        ("# polity: it's\n@daily true\n", 2, "unclosed quote"),
        ("# polity: --retries 2\n@daily tidy\n", 2, "`# polity: tidy`"),
        ("@daily cd /srv/app && A=1 /usr/bin/python3 -u bin/report.py >log\n", 1, "`# polity: report`"),
        pytest.param(f"A={'x' * 10_000}\n", 1, "10000 characters", id="long"),
        ("# polity: a\n", 1, "no entry below"),
        ("# polity: a\n#0 3 * * * disabled\nA=1\n", 1, "no entry below"),
        ("@reboot /home/ops/.local/bin/polity agent --detach\n", 1, "polity's own"),
        ("* * * * * python -P -m polity_cli job from-cron a\n", 1, "polity's own"),
    ],
)
def test_a_faulty_line_is_named_and_the_rest_is_still_read(text, line, words):
    ((number, message),) = errors_in(text + JOB)
    assert (number, words in message, "secret" in message) == (line, True, False), message
    assert [entry.label for entry in parse((text + JOB).encode())[0]] == [("job",)]


def test_a_file_whose_lines_end_with_cr_alone_reads_like_a_clean_one():
    assert only_entry(JOB.replace("\n", "\r")) == only_entry(JOB)


def test_the_name_of_a_disabled_entry_does_not_pass_to_the_next_one():
    assert [line for line, _ in errors_in("# polity: a\n# 0 3 * * * old\n0 4 * * * other\n")] == [1, 3]


@pytest.mark.parametrize(("end", "words"), [("# polity: b\n", "no entry"), ("# cut", "final newline")])
def test_a_truncated_file_is_refused(end, words):
    ((line, message),) = errors_in(JOB + end)
    assert (line, words in message) == (3, True)


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"", "no jobs"),
        (b"A=1\n# nothing\n", "no jobs"),
        (JOB.encode("utf-16"), "UTF-8"),
        (b"#" * MAX_BYTES + b"\n", "256 KiB"),
    ],
    ids=["empty", "comments", "utf-16", "large"],
)
def test_a_file_that_is_no_list_of_jobs_is_refused_as_a_whole(content, words):
    with pytest.raises(BadInput) as caught:
        parse(content)
    assert words in f"{caught.value} {caught.value.hint}"


def test_an_installed_crontab_runs_the_commands_of_its_active_entries():
    crontab = "A=1\n#@daily off\n @daily a \\% b%input\n* * * * * polity job from-cron a\n"
    assert list(commands_in(crontab)) == [("@daily a \\% b%input", "a % b")]


_TEXT = st.text("ab #=$'\"\\%|;\té", min_size=1, max_size=12)
_JOBS = st.lists(
    st.tuples(
        st.dictionaries(st.sampled_from(["A", "PATH", "b_2"]), _TEXT.map("x{}x".format), max_size=2),
        st.lists(_TEXT, max_size=2).map(lambda words: ("name", *words)),
        st.sampled_from(["@daily", "* * * * *", "0,30 1-5/2 1 jan mon-fri"]),
        _TEXT.map("x{}x".format),
    ),
    min_size=1,
    max_size=4,
)


@given(_JOBS, st.integers())
def test_jobs_are_read_back_however_the_file_is_laid_out(jobs, seed):
    random = Random(seed)

    def blanks(at_least=0):
        return "".join(random.choices(" \t", k=random.randint(at_least, 2)))

    lines, expected, variables = [], [], {}

    def write(line):
        lines.extend(blanks() + random.choice(["", "# note"]) for _ in range(random.randint(0, 2)))
        lines.append(blanks() + line + blanks())

    for assigned, label, schedule, command in jobs:
        for name, value in assigned.items():
            quote = random.choice([quote for quote in ("'", '"') if quote not in value] + [""])
            write(f"{name}{blanks()}={blanks()}{quote}{value}{quote}")
        variables = variables | assigned
        write(f"#{blanks()}polity:{blanks()}{shlex.join(label)}")
        write(blanks(1).join([*schedule.split(), command.replace("\\", "\\\\").replace("%", "\\%")]))
        expected.append(CrontabEntry(len(lines), label, schedule, command, variables))
    text = "".join(line + random.choice(["\n", "\r\n"]) for line in lines)
    assert parse(random.choice([b"", codecs.BOM_UTF8]) + text.encode()) == (expected, [])


@given(st.lists(st.sampled_from(["# polity: a", "* * * * * ", "@daily ", "A=", *"\n\n\n\r #'\\%x\xff"])))
def test_no_line_with_a_command_is_passed_over_in_silence(pieces):
    text = JOB + "".join(pieces)
    entries, errors = parse(text.encode("latin-1"))
    accounted = {entry.line for entry in entries} | {line for line, _ in errors}
    for number, line in enumerate(text.split("\n"), start=1):
        assert number in accounted or not line.strip() or line.lstrip().startswith("#") or "=" in line
