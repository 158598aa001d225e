"""Keeps the secrets that a DAG file reads while it loads out of its workflows.

Finding a secret's text in a workflow proves nothing, because a password may also be a common word.
The file is therefore loaded again with a decoy in its place. A workflow that then holds the decoy
would have stored the secret.
"""

from __future__ import annotations

import json
from typing import Any

from .. import settings

DECOY = "quoratedecoy"


class Secrets:
    def __init__(self, replaced: frozenset[str] = frozenset()) -> None:
        self._replaced = replaced
        # The variable or connection that holds each secret.
        self._sources: dict[str, str] = {}

    def variable(self, key: str, text: str) -> str:
        """Return the text of a secret variable. In JSON, only the sensitive values are secret."""
        return self._text(f"variable {key!r}", key, text)

    def connection(self, fields: dict[str, Any]) -> dict[str, Any]:
        source = f"connection {fields['conn_id']!r}"
        texts = {key: fields[key] for key in ("password", "extra") if fields.get(key)}
        return fields | {key: self._text(source, key, text) for key, text in texts.items()}

    def found_in(self, document: object) -> dict[str, str]:
        text = json.dumps(document)
        return {it: source for it, source in self._sources.items() if json.dumps(it)[1:-1] in text}

    def _text(self, source: str, key: str, text: str) -> str:
        try:
            value = json.loads(text)
        except ValueError:
            value = text
        if not isinstance(value, (dict, list)):
            return self._secret(source, text)
        changed = self._value(source, key, value)
        return text if changed == value else json.dumps(changed)

    def _value(self, source: str, path: str, value: Any) -> Any:
        if isinstance(value, dict):
            return {key: self._value(source, f"{path}/{key}", it) for key, it in value.items()}
        if isinstance(value, list):
            return [self._value(source, path, it) for it in value]
        is_secret = isinstance(value, str) and settings.is_sensitive(path, value)
        return self._secret(source, value) if is_secret else value

    def _secret(self, source: str, text: str) -> str:
        if text:
            self._sources[text] = source
        return DECOY if text in self._replaced else text
