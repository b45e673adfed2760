"""Reads as much of Protobuf's text format as the conformance files use."""

import ast
import re
from collections.abc import Iterator

# A scalar is its bytes if it was quoted, and otherwise its text.
type Scalar = bytes | str
type Message = dict[str, list[Message | Scalar]]

TOKEN = re.compile(
    r"""#.*|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\[[\w./]+\](?=\s*:?\s*[{<])|[\w.+-]+|[{}<>\[\]]"""
)
ESCAPE = re.compile(r"\\(?:u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|.)|[^\x00-\x7f]")


def unquote(token: str) -> bytes:
    def as_bytes(match: re.Match[str]) -> str:
        text = match[0]
        if text.startswith("\\") and text[1] not in "uU":
            return "?" if text == r"\?" else text
        character = text.encode().decode("unicode_escape") if text.startswith("\\") else text
        return "".join(f"\\x{byte:02x}" for byte in character.encode())

    return bytes(ast.literal_eval("b" + ESCAPE.sub(as_bytes, token)))


def read_message(tokens: Iterator[str]) -> Message:
    message: Message = {}
    values: list[Message | Scalar] = []
    is_named = is_list = False
    for token in tokens:
        if token in "}>":
            break
        if token in "[]":
            is_list = token == "["
        elif token in "{<":
            values.append(read_message(tokens))
        elif token[0] not in "\"'":
            if is_named or is_list:
                values.append(token)
            else:
                values = message.setdefault(token, [])
                is_named = True
                continue
        elif not is_named and not is_list and isinstance(values[-1], bytes):
            values[-1] += unquote(token)
        else:
            values.append(unquote(token))
        is_named = False
    return message


def parse(text: str) -> Message:
    return read_message(token for token in TOKEN.findall(text) if not token.startswith("#"))


def messages(message: Message, name: str) -> list[Message]:
    return [each for each in message.get(name, []) if isinstance(each, dict)]


def text(message: Message, name: str) -> str:
    value = message[name][0]
    return value.decode() if isinstance(value, bytes) else str(value)
