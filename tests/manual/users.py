"""Checks the example of an ACL file: its users can run a library, and have only the stated rights.

users.py PROGRAM
"""

import json
import re
import sys
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from pages import MANUAL, TIMEOUT_SECONDS, blocks, dev_output, running

# The type checker does not have this package.
redis = import_module("redis")

OF_LIBRARIES = (
    "PING",
    "SELECT 0",
    "CLIENT SETNAME shop",
    "CLIENT SETINFO lib-name shop",
    "INFO",
    "ROLE",
    "CLUSTER INFO",
    "SENTINEL GET-MASTER-ADDR-BY-NAME dev",
    "SENTINEL SENTINELS dev",
)
ALLOWED_USERS = {
    "GET app:1": {"app", "reports", "ops", "issued"},
    "SET app:1 x": {"app", "ops"},
    "EVAL return(1) 1 app:1": {"app", "ops"},
    "PUBLISH news x": {"app", "ops"},
    "GET other": {"ops"},
    "KEYS *": {"ops"},
    "FLUSHALL": {"ops"},
}


def is_allowed(client: Any, command: str) -> bool:
    try:
        client.execute_command(*command.split())
    except redis.exceptions.NoPermissionError:
        return False
    return True


def check(address: str, user: str, password: str) -> None:
    host, port = address.split(":")
    options = {"username": user, "password": password, "socket_timeout": TIMEOUT_SECONDS}
    sentinel = redis.Sentinel([(host, int(port))], sentinel_kwargs=options, **options)
    client = sentinel.master_for("dev")
    for command in OF_LIBRARIES:
        assert is_allowed(client, command), (user, command)
    assert client.pipeline(transaction=True).get("app:missing").execute() == [None]
    with client.pubsub() as news:
        news.subscribe("+switch-master")
        news.psubscribe("*")
        news.unsubscribe("+switch-master")
        for kind in ("subscribe", "psubscribe", "unsubscribe"):
            assert news.get_message(timeout=TIMEOUT_SECONDS)["type"] == kind
    for command, users in ALLOWED_USERS.items():
        assert is_allowed(client, command) == (user in users), (user, command)


def main() -> None:
    program = str(Path(sys.argv[1]).resolve())
    texts = blocks((MANUAL / "operating/security.md").read_text(), "text")
    (rules,) = (text for text in texts if text.startswith("user "))
    passwords = dict(re.findall(r"(?m)^user (\w+) on >(\S+)", rules))
    assert list(passwords) == ["app", "reports", "ops"]
    (vault_role,) = re.findall(r"creation_statements='(.*)'", "".join(texts))
    passwords["issued"] = "issued-password"
    rules += f"user issued on >issued-password {' '.join(json.loads(vault_role))}\n"
    with TemporaryDirectory() as folder:
        file = Path(folder, "users.acl")
        file.write_text(rules)
        log = Path(folder, "dev.log")
        file.chmod(0o600)
        command = [program, "dev", "--nodes=1", "--base-port=0", "--json"]
        with running([*command, f"--set=client.acl_file={file}"], log) as dev:
            (node,) = json.JSONDecoder().raw_decode(dev_output(dev, log))[0]["nodes"]
            for user, password in passwords.items():
                check(node["addresses"]["client"], user, password)
    print("users: passed")


if __name__ == "__main__":
    main()
