"""The rehearsal takes its commands from the manual, but runs only at night. This test finds a reworded command at once."""

import ast
from pathlib import Path

import pages
import pytest
from member import Failed


def selections():
    """The page, the words of the first and last command, and the words to replace, as far as a call has them as literals."""
    for file in sorted(set(Path(__file__).parent.glob("*.py")) - {Path(__file__)}):
        for call in (node for node in ast.walk(ast.parse(file.read_text())) if isinstance(node, ast.Call)):
            words = [it.value for it in call.args if isinstance(it, ast.Constant)]
            tables = [it for it in [*call.args, *(option.value for option in call.keywords)] if isinstance(it, ast.Dict)]
            replaced = {key.value: key.value for table in tables for key in table.keys if isinstance(key, ast.Constant)}
            function = ast.unparse(call.func)
            if function == "on":
                yield ["from-zookeeper", *words], replaced
            elif function in ("follow", "pages.follow", "pages.lines", "lines") and len(words) > 1:
                yield words, replaced


def test_the_manual_has_every_command_that_the_rehearsal_follows():
    found = list(selections())
    assert len(found) > 20
    for words, replaced in found:
        assert words[1] in pages.lines(*words, replace=replaced)


def test_a_missing_command_is_named():
    with pytest.raises(Failed, match="deleted.md has no command with `undo --never`"):
        pages.lines("deleted", "undo --never")
