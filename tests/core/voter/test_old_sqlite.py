"""The ledger's SQL runs on SQLite 3.34, which RHEL 9 has.

A statement that needs another keyword or function adds it here, if SQLite's release notes date it 3.34 or
earlier.
"""

import ast
import re
from pathlib import Path

import pytest

import polity_cli

KNOWN = """
    ADD ALL ALTER AND AS ASC BEFORE BEGIN BETWEEN BLOB BY CASE CAST CHECK COLUMN COMMIT CONFLICT CREATE CROSS
    DEFAULT DELETE DESC DISTINCT DO DROP ELSE END EXCLUSIVE EXISTS FROM FULL GLOB GROUP HAVING IF IGNORE
    IMMEDIATE IN INDEX INSERT INTEGER INTO IS JOIN KEY LEFT LIMIT MEMORY NOT NULL OFFSET ON OR
    ORDER PRAGMA PRIMARY RELEASE REPLACE ROLLBACK ROWID SAVEPOINT SELECT SET TABLE TEXT THEN TO TRIGGER
    TRUNCATE UNION UPDATE USING VALUES WAL WHEN WHERE WITH WITHOUT
    abs( coalesce( count( length( ltrim( max( min( strftime( wal_checkpoint(
"""
_STATEMENT = re.compile(r"\b(SELECT|INSERT|UPDATE|DELETE|CREATE|ALTER|DROP|PRAGMA|BEGIN|VACUUM|WHERE)\b")
_NEWER_FORMS = (
    r"->|\b\d+_\d|IS (?:NOT )?DISTINCT|FULL JOIN|ON CONFLICT DO UPDATE|ON CONFLICT[^;]*ON CONFLICT"
    r"|DROP (?!INDEX)"
)


def unknown_in(sql):
    words = set(re.findall(r"\b[A-Z]{2,}\b|\b[a-z_]+\(", sql)) - set(KNOWN.split())
    return [*words, *re.findall(_NEWER_FORMS, sql)]


def statements():
    for path in Path(polity_cli.__file__).parent.glob("core/voter/*.py"):
        nodes = list(ast.walk(ast.parse(path.read_text(encoding="utf-8"))))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            if (
                isinstance(node, ast.Constant)
                and node not in docstrings
                and _STATEMENT.search(str(node.value))
            ):
                yield node.value


def test_no_statement_needs_a_newer_sqlite():
    found = {sql: unknown_in(sql) for sql in statements()}
    assert len(found) > 50
    assert {sql: unknown for sql, unknown in found.items() if unknown} == {}


@pytest.mark.parametrize(
    "sql",
    [
        "UPDATE self SET serial = 1 RETURNING serial",
        "ALTER TABLE lease DROP COLUMN boot",
        "CREATE TABLE past (serial INTEGER) STRICT",
        "SELECT unixepoch()",
        "SELECT data ->> 1 FROM page",
        "INSERT INTO past VALUES (1) ON CONFLICT DO UPDATE SET serial = 2",
    ],
)
def test_newer_sql_is_noticed(sql):
    assert unknown_in(sql)
