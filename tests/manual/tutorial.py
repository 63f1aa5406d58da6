"""Runs the commands of the tutorial, and compares their output with the page.

    tutorial.py PROGRAM PORT PORT PORT PORT PORT

The ports are free ones for the added node. `dev` chooses its own, and its table tells which ports
and process ids stand for those of the page.
"""

import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from pages import ENVIRONMENT, MANUAL, TIMEOUT_SECONDS, attempts, blocks, dev_output, running

PORT_OR_PID = re.compile(
    r'(?:(?<=127\.0\.0\.1:)|(?<=0\.1", )|(?<=-p )|(?<=kill -9 )|(?<=-USR1 ))\d+'
)
# The parts of the output that differ between runs. Everything else must be equal.
VARYING = [
    r"\b[0-9a-f]{16,32}\b",
    r"\d\d:\d\d:\d\d UTC",
    r"(?<=^node\d )\d+",
    r"(?<=version )\S+",
    r"(?<=, up ).*",
    r"(?<=primary of )\d+|(?<=replica of )\d+|[\d,]+(?= of 16,384)",
    r"(?<=^keys )[01](?= on this node)",
    r"[\d.]+([KMGT]i)?B\b",
    r"(?<=^seconds )[\d.]+",
    r"(?:(?<=^voters node)|(?<=, node)|(?<=a crash of node)|(?<= or node))\d",
    r"(?<=^gossip, peers )[\d.:]+",
]


def stable(output: str) -> str:
    """Returns output without its varying parts and the widths of its columns."""
    # A leave that ends before the first poll reports no progress.
    output = output.replace("leaving: slots are handed over\n", "")
    lines = (" ".join(line.split()) for line in output.strip().splitlines())
    return "\n".join(re.sub("|".join(VARYING), "*", line) for line in lines)


def table_numbers(output: str) -> list[str]:
    """Returns the process ids and ports in the table of `dev`, and its own process id."""
    rows = [line.split() for line in output.splitlines() if re.match(r"node\d ", line)]
    own: list[str] = re.findall(r"-USR1 (\d+)", output)
    return [cell.split(":")[-1] for row in rows for cell in row[1:]] + own


class Reader:
    """A reader who follows the page in an empty folder."""

    def __init__(self, page: str, ports: list[str], stack: ExitStack) -> None:
        self.page = page
        self.stack = stack
        self.folder = Path(stack.enter_context(TemporaryDirectory()))
        self.numbers = dict(zip(re.findall(r'listen = ".*:(\d+)"', page), ports, strict=True))

    def install(self, program: Path) -> None:
        (self.folder / "chickadee").symlink_to(program)
        ENVIRONMENT["PATH"] = f"{self.folder}:{ENVIRONMENT['PATH']}"

    def localize(self, text: str) -> str:
        """Inserts this run's numbers. An unknown one fails, as it may be another program's."""
        return PORT_OR_PID.sub(lambda number: self.numbers[number[0]], text)

    def start_dev(self, command: str, shown: str) -> str:
        log = self.folder / "dev.log"
        words = shlex.split(command)
        words[words.index("--base-port") + 1] = "0"
        output = dev_output(self.stack.enter_context(running(words, log)), log)
        self.numbers.update(zip(table_numbers(shown), table_numbers(output), strict=True))
        files = re.findall(r"Save this as `(\S+)`:\s+```\w+\n(.*?)```", self.page, re.DOTALL)
        for name, text in files:
            (self.folder / name).write_text(self.localize(text))
        return output

    def run(self, command: str) -> str:
        # Without a terminal, redis-cli would print replies in another form.
        command = re.sub("^redis-cli", "redis-cli --no-raw", self.localize(command))
        done = subprocess.run(
            ["bash", "-c", re.sub("^python3", sys.executable, command)],
            cwd=self.folder,
            env=ENVIRONMENT,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=2 * TIMEOUT_SECONDS,
            check=False,
        )
        return done.stdout + (f"exit code {done.returncode}" if done.returncode else "")

    def follow(self, command: str, shown: str) -> None:
        if command.startswith("chickadee serve"):
            self.stack.enter_context(running(shlex.split(command), self.folder / "serve.log"))
            return
        is_dev = command.startswith("chickadee dev")
        for _ in attempts():
            output = self.start_dev(command, shown) if is_dev else self.run(command)
            if stable(output) == self.localize(stable(shown)):
                return
            # Only the status may take time to become what the page shows.
            if not command.startswith("chickadee status"):
                break
        raise AssertionError(f"$ {command}\n{output}\nbut the page shows:\n{shown}")


def main() -> None:
    page = (MANUAL / "using/tutorial.md").read_text()
    steps = re.split(r"^\$ ", "".join(blocks(page, "console")), flags=re.MULTILINE)[1:]
    assert steps and not blocks(page, "sh"), "the commands must be in console blocks"
    with ExitStack() as stack:
        reader = Reader(page, sys.argv[2:], stack)
        reader.install(Path(sys.argv[1]).resolve())
        for step in steps:
            command, _, shown = step.partition("\n")
            reader.follow(command, shown)
    print(f"tutorial: {len(steps)} commands passed")


if __name__ == "__main__":
    main()
