"""Runs the code of each recipe with its settings, in a cache that overflows and loses a node.

recipes.py PROGRAM
"""

import json
import os
import re
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Barrier
from types import ModuleType
from typing import Any

import tomllib
from pages import ENVIRONMENT, MANUAL, TIMEOUT_SECONDS, attempts, blocks, dev_output, running

MEMORY_MIB = 8
HOUR = 3600


class Cluster:
    """The nodes of a running `dev`, and the code of a recipe that is connected to them."""

    def __init__(self, program: str, output: str, source: str) -> None:
        self.program = program
        nodes = json.JSONDecoder().raw_decode(output)[0]["nodes"]
        self.nodes = {node["name"]: node for node in nodes}
        self.ask("status", "--wait", "replicated")
        addresses = [node["addresses"]["client"].split(":") for node in nodes]
        own = f"nodes = {[(host, int(port)) for host, port in addresses]}"
        source, count = re.subn(r"(?m)^nodes = .*", own, source)
        assert count == 1, "the page lists its nodes once"
        self.recipe = ModuleType("recipe")
        exec(source, vars(self.recipe))  # noqa: S102 (the page's code is what is tested)

    def ask(self, *words: str) -> Any:
        admin = next(iter(self.nodes.values()))["addresses"]["admin"]
        command = [self.program, *words, "--json", "--addr", admin]
        output = subprocess.check_output(command, env=ENVIRONMENT, timeout=2 * TIMEOUT_SECONDS)
        return json.loads(output)

    def overflow(self) -> None:
        """Writes and reads over twice as much as fits, which evicts unprotected keys."""
        for number in range(60 * MEMORY_MIB):
            key = f"filler:{number}"
            self.recipe.cache.set(key, "x" * 65536)
            self.recipe.cache.touch(key)

    def primary(self, key: str) -> str | None:
        copies = self.ask("ring", "locate", key)["replicas"]
        return next((copy["name"] for copy in copies if copy["role"] == "primary"), None)

    def kill_primary(self, key: str) -> None:
        """Kills the primary of a key, and waits until the client can write to its slot again."""
        self.ask("status", "--wait", "replicated")
        os.kill(self.nodes.pop(self.primary(key))["pid"], signal.SIGKILL)
        for _ in attempts():
            with suppress(self.recipe.redis.RedisError):
                self.recipe.cache.set(f"probe:{{{key}}}", "")
                return
        raise TimeoutError(f"no node has taken over {key}")


def check_page_cache(recipe: ModuleType, cluster: Cluster) -> None:
    assert recipe.cached_page("/a", lambda _: "first") == "first"
    assert 0 < recipe.cache.ttl("page:/a") <= 300
    cluster.kill_primary("page:/a")
    assert recipe.cached_page("/a", lambda _: "second") == "first"
    cluster.ask("del", "--pattern", "page:*")
    assert recipe.cached_page("/a", lambda _: "second") == "second"
    for node in cluster.nodes.values():
        os.kill(node["pid"], signal.SIGKILL)
    assert recipe.cached_page("/b", lambda _: "uncached") == "uncached"


def check_query_cache(recipe: ModuleType, cluster: Cluster) -> None:
    clients = Barrier(8, timeout=TIMEOUT_SECONDS)
    queries: list[int] = []

    def request(client: int) -> Any:
        def slow_query() -> int:
            queries.append(client)
            cluster.ask("status", "--wait", "replicated")
            return client

        clients.wait()
        return recipe.get_or_load("busy", slow_query, lease_seconds=HOUR)

    with ThreadPoolExecutor(clients.parties) as pool:
        assert list(pool.map(request, range(clients.parties))) == queries * clients.parties
    assert 0 < recipe.cache.ttl("busy") <= 300

    def overtaken_query() -> str:
        recipe.invalidate("user")
        assert recipe.get_or_load("user", lambda: "new") == "new"
        return "outdated"

    assert recipe.get_or_load("user", overtaken_query) == "outdated"
    recipe.get_or_load("deleted", lambda: recipe.invalidate("deleted"))
    with suppress(SystemExit):
        recipe.get_or_load("failed", sys.exit)
    assert recipe.cache.exists("deleted", "failed") == 0
    recipe.cache.set("orphan", "loading:of a dead client", px=200)
    assert recipe.get_or_load("orphan", lambda: None) is None
    cluster.kill_primary("user")
    assert recipe.get_or_load("user", lambda: "again") == "new"
    for node in cluster.nodes.values():
        os.kill(node["pid"], signal.SIGKILL)
    assert recipe.get_or_load("user", lambda: "uncached") == "uncached"


def check_sessions(recipe: ModuleType, cluster: Cluster) -> None:
    token = recipe.log_in({"name": "Ada"})
    key = f"session:{token}"
    cluster.overflow()
    cluster.kill_primary(key)
    recipe.cache.expire(key, 600)
    assert recipe.current_user(token) == {"name": "Ada"}
    assert recipe.cache.ttl(key) > 600
    recipe.log_out(token)
    assert recipe.current_user(token) is None


def check_lock(recipe: ModuleType, cluster: Cluster) -> None:
    with recipe.lock("a", seconds=HOUR):
        cluster.overflow()
        cluster.kill_primary("lock:a")
        with suppress(BlockingIOError), recipe.lock("a"):
            raise AssertionError("the lock was granted twice")
    with recipe.lock("a", seconds=HOUR):
        assert recipe.cache.ttl("lock:a") > 0
        recipe.cache.set("lock:a", "the next holder")
    assert recipe.cache.get("lock:a") == "the next holder"


def check_rate_limiter(recipe: ModuleType, cluster: Cluster) -> None:
    assert recipe.is_allowed("ada", limit=2, seconds=HOUR)
    cluster.overflow()
    cluster.kill_primary("rate:ada")
    assert recipe.is_allowed("ada", limit=2)
    assert not recipe.is_allowed("ada", limit=2)
    assert recipe.cache.ttl("rate:ada") > 60, "only the first request sets the expiry"


def check_job_queue(recipe: ModuleType, cluster: Cluster) -> None:
    recipe.create_queue()
    recipe.enqueue("first")
    recipe.create_queue()
    with suppress(SystemExit):
        recipe.work_once("dying", sys.exit)
    cluster.overflow()
    cluster.kill_primary(recipe.QUEUE)
    recipe.enqueue("second")
    done: list[str] = []
    for retry_ms in (1000 * HOUR, 0, 0):
        recipe.work_once("healthy", done.append, retry_ms)
    assert done == ["second", "first"], done
    assert recipe.cache.xlen(recipe.QUEUE) == 0


CHECKS = {
    "A page cache": check_page_cache,
    "A query cache": check_query_cache,
    "Sessions": check_sessions,
    "A lock": check_lock,
    "A rate limiter": check_rate_limiter,
    "A job queue": check_job_queue,
}


def flags(settings: str) -> list[str]:
    """Returns the flags of `dev` for the text of a settings file."""
    return [
        f"--set={section}.{key}={','.join(value) if isinstance(value, list) else value}"
        for section, values in tomllib.loads(settings).items()
        for key, value in values.items()
    ]


def main() -> None:
    program = str(Path(sys.argv[1]).resolve())
    introduction, *sections = (MANUAL / "using/recipes.md").read_text().split("\n## ")
    assert [section.splitlines()[0] for section in sections] == list(CHECKS)
    for section, (title, check) in zip(sections, CHECKS.items(), strict=True):
        source = "".join(blocks(introduction + section, "python"))
        command = [program, "dev", "--base-port=0", "--json", f"--set=memory.limit={MEMORY_MIB}MiB"]
        assert blocks(section, "toml"), f"{title} has no settings"
        # A further block of settings adds to the first.
        for settings in blocks(section, "toml"):
            command += flags(settings)
            with TemporaryDirectory() as folder:
                log = Path(folder, "dev.log")
                with running(command, log) as dev:
                    cluster = Cluster(program, dev_output(dev, log), source)
                    check(cluster.recipe, cluster)
        print(f"recipes: {title} passed")


if __name__ == "__main__":
    main()
