"""Reads the part of YAML that the files in tuning/ use, as Python's library has no parser."""

import re

KEY = re.compile(r"([\w./<-]+):(?: +(.*))?$")


def load(text):
    r"""Returns the documents of a file.

    >>> load('a: &x\n  b: [1, "2"]\n# note\nc:\n  <<: *x\n  d: true\n---\n- e: >-\n    f\n    g')
    [{'a': {'b': [1, '2']}, 'c': {'b': [1, '2'], 'd': True}}, [{'e': 'f g'}]]
    >>> load('a: {b: 1}')
    Traceback (most recent call last):
    ValueError: unsupported YAML: {b: 1}
    """
    return [Document(part).read() for part in text.split("\n---\n")]


def scalar(text):
    if re.fullmatch(r"\[.*\]", text):
        return [scalar(item.strip()) for item in text[1:-1].split(",")]
    if re.fullmatch(r'"[^"\\]*"', text):
        return text[1:-1]
    if re.fullmatch(r"0|[1-9]\d*", text):
        return int(text)
    if re.search(r"""^[][{}"'|>&*!%@]|^0\d+$| #|: """, text):
        raise ValueError(f"unsupported YAML: {text}")
    return {"true": True, "false": False}.get(text, text)


class Document:
    def __init__(self, text):
        lines = [(len(line) - len(line.lstrip()), line.strip()) for line in text.splitlines()]
        #: The unread lines, each as its indentation and its text.
        self.lines = [line for line in lines if line[1] and not line[1].startswith("#")]
        self.anchors = {}

    def read(self):
        document = self.block()
        if self.lines:
            raise ValueError(f"unsupported YAML: {self.lines[0][1]}")
        return document

    def indentation(self):
        return self.lines[0][0] if self.lines else -1

    def block(self):
        depth, first = self.lines[0]
        return self.sequence(depth) if first.startswith("- ") else self.mapping(depth)

    def sequence(self, depth):
        items = []
        while self.indentation() == depth and self.lines[0][1].startswith("- "):
            text = self.lines.pop(0)[1][2:]
            if KEY.match(text):
                self.lines.insert(0, (depth + 2, text))
                items.append(self.mapping(depth + 2))
            else:
                items.append(self.value(text, depth))
        return items

    def mapping(self, depth):
        entries = {}
        while self.indentation() == depth and (entry := KEY.match(self.lines[0][1])):
            self.lines.pop(0)
            entries[entry[1]] = self.value(entry[2] or "", depth)
        return entries.pop("<<", {}) | entries

    def value(self, text, depth):
        if re.fullmatch(r"&\w+", text):
            self.anchors[text[1:]] = self.block()
            return self.anchors[text[1:]]
        if text.startswith("*"):
            return self.anchors[text[1:]]
        if text == ">-":
            folded = []
            while self.indentation() > depth:
                folded.append(self.lines.pop(0)[1])
            return " ".join(folded)
        if text:
            return scalar(text)
        return self.block() if self.indentation() > depth else None
