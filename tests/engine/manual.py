"""Reads the commands that the tests run from the manual."""

import re
import shlex
from pathlib import Path

PAGE = Path("src/docs/install.md")


def section(title: str) -> str:
    """Returns the text from a heading to the next one of any level."""
    [text] = re.findall(rf"^#+ {title}\n(.*?)^#+ ", PAGE.read_text(), re.DOTALL | re.MULTILINE)
    return str(text)


def commands(title: str) -> list[list[str]]:
    """Returns the words of each line in the code blocks of a section."""
    blocks = section(title).replace("\\\n", " ").split("```")[1::2]
    return [shlex.split(line) for block in blocks for line in block.splitlines()[1:]]


def quoted(title: str, start: str) -> list[str]:
    """Returns the words of the only code span of a section that has this start."""
    prose = "".join(section(title).split("```")[::2])
    [span] = [span for span in prose.split("`")[1::2] if span.startswith(start)]
    return shlex.split(span)
