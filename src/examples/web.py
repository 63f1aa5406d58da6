"""A web service that caches a slow query, at the first node that answers."""

import json
import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import redis  # type: ignore[import-not-found]

NODES = os.environ.get("NODES", "127.0.0.1:6379,127.0.0.1:6380,127.0.0.1:6381").split(",")
clients = [redis.Redis.from_url(f"redis://{node}", socket_timeout=2) for node in NODES]


def cache(command: str, *args: str | bytes | int) -> Any:
    """Runs a command at the first node that answers. Any node serves every key."""
    for client in list(clients):
        try:
            return client.execute_command(command, *args)
        except (redis.ConnectionError, redis.TimeoutError):
            clients.sort(key=lambda other: other is client)  # try this node last from now on
    return None  # without its cache the service is slow, but works


def load_user(number: str) -> dict[str, str]:
    time.sleep(1)  # a slow database
    return {"number": number, "name": f"user {number}"}


class Service(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        number = self.path.rsplit("/", 1)[-1]
        answer = cache("GET", f"user:{number}")
        if answer is None:
            answer = json.dumps(load_user(number)).encode()
            cache("SET", f"user:{number}", answer, "EX", 60)
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(answer)


ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "8000"))), Service).serve_forever()
