"""Tells a credential in an environment variable from a setting with a similar name."""

from __future__ import annotations

import os
import re

SECRET_NAME = re.compile(
    r"(TOKEN|SECRET|PASSWORD|PASSWD|CREDENTIALS?|_PASS|_PWD|_PAT|(API|SECRET|ACCESS|PRIVATE)_?KEY)$"
)
URL_WITH_PASSWORD = re.compile(r"://[^/@\s:]*:[^/@\s]+@")
KEY_CHARS_MIN = 16

SWITCHES = ("0", "1", "true", "false", "yes", "no", "on", "off")

# Random text has no ending such as `.json`, and does not start with a folder of this machine.
PATH = re.compile(r"(~|\.\.?)/.*|.*/.*\.[a-z][a-z0-9]{1,6}|.*\.(json|pem|key|p8|p12|keytab)")

# The name of a column, an object or a mounted file, such as `customer_account_id`.
WORDS = re.compile(r"/?[a-z]{1,12}\d?([_/=.,-]([a-z]{1,12}\d?|\d{1,8}))+")


def has_secret_name(name: str) -> bool:
    return bool(SECRET_NAME.search(name.upper()))


def is_secret(name: str, value: str) -> bool:
    if URL_WITH_PASSWORD.search(value):
        return True
    if value.lower() in SWITCHES or _is_path(value):
        return False
    is_key = name.upper().endswith("KEY") and len(value) >= KEY_CHARS_MIN
    return has_secret_name(name) or is_key and not WORDS.fullmatch(value)


def _is_path(value: str) -> bool:
    """The file may exist only on the workers."""
    if os.path.isfile(value):
        return True
    if "://" in value:
        return False
    folder = re.match(r"/?[^/]+/", value)
    is_in_folder = folder and (os.path.isdir(folder[0]) or WORDS.fullmatch(value))
    return bool(is_in_folder or PATH.fullmatch(value))
